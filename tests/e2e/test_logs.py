"""Logs of containers on every node, through pyswarm and the stock docker client: each line arrives once."""

import re
import signal
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import wait_until
from support.lab import LAB

pytestmark = pytest.mark.e2e

#: Prints numbered lines, every fifth on stderr as well, and a last one on SIGTERM.
COUNTER = (
    "trap 'echo bye; exit 0' TERM; i=0; while :; do i=$((i+1)); echo line $i; "
    "[ $((i % 5)) = 0 ] && echo odd $i >&2; sleep 0.05 & wait $!; done"
)
#: Only the pause orders the two streams: the engine gives a line its time when it gets round to reading it.
QUIET = "trap 'exit 0' TERM; echo one; echo two; sleep 1; echo three >&2; while :; do sleep 60 & wait $!; done"
LINE = re.compile(r"(?P<task>web\.\d+\.\w+)@(?P<node>h\d) +\| (?P<text>.*)")


def create(cluster: Cluster, replicas: int, script: str = COUNTER, *options: str) -> None:
    cluster.lab.sh(
        cluster.ask,
        *("pyswarm", "service", "create", "-d", "--name", "web", "--replicas", str(replicas), *options),
        *("busybox:latest", "sh", "-c", script),
    )
    cluster.wait_running("web", replicas)


class Follower:
    """A client that follows, its output in a file."""

    def __init__(self, cluster: Cluster, folder: Path, host: str, *argv: str) -> None:
        self._path = folder / f"{argv[0]}-{host}"
        self.out = self._path.open("w")
        command = [str(LAB), "--name", cluster.lab.prefix, "exec", host, "--", *argv]
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=self.out, stderr=self.out)

    @property
    def lines(self) -> dict[str, list[str]]:
        """Returns the lines of each task that have arrived."""
        found: dict[str, list[str]] = defaultdict(list)
        for line in self._path.read_text().split("\n")[:-1]:
            if not line:
                continue  # the stock client's, at Ctrl-C
            match = LINE.fullmatch(line)
            assert match is not None, f"not a line of a task: {line!r}"
            found[match["task"]].append(match["text"])
        return found

    def count(self, task: str) -> int:
        """Returns how many numbered lines of a slot's tasks have arrived."""
        return sum(len(numbers(said)) for name, said in self.lines.items() if name.startswith(f"{task}."))

    def interrupt(self) -> int:
        """Sends Ctrl-C; returns the exit code."""
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(20)

    def end(self) -> None:
        """Ends the client, whatever state it is in."""
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()
        self.out.close()


def numbers(said: list[str], word: str = "line ") -> list[int]:
    return [int(text.removeprefix(word)) for text in said if text.startswith(word)]


@contextmanager
def followers(cluster: Cluster, folder: Path, *argv: str) -> Iterator[list[Follower]]:
    """``pyswarm`` and ``docker`` follow, on two managers."""
    first, second = cluster.managers[1], cluster.managers[2]
    both = [
        Follower(cluster, folder, first, "pyswarm", "service", "logs", "-f", *argv, "web"),
        Follower(cluster, folder, second, "docker", "service", "logs", "-f", *argv, "web"),
    ]
    try:
        yield both
    finally:
        for follower in both:
            follower.end()


def last_words(follower: Follower, task: str) -> str:
    """Returns the last line on stdout of a slot's only task. An earlier one on stderr may arrive after it."""
    (said,) = (said for name, said in follower.lines.items() if name.startswith(f"{task}."))
    return [text for text in said if not text.startswith("odd ")][-1]


def wait_lines(following: list[Follower], task: str, more: int) -> None:
    """Waits until each client has ``more`` lines of the slot than now."""
    for follower in following:
        target = follower.count(task) + more
        wait_until(lambda f=follower, t=target: f.count(task) >= t, 40, f"lines of {task} arrive")  # type: ignore[misc]


def assert_each_line_once(follower: Follower) -> None:
    for task, said in follower.lines.items():
        found = numbers(said)
        assert found == list(range(1, len(found) + 1)), f"{task}: a line is missing or there twice"
        # The last line on stderr may have overtaken its line on stdout, or be still to come.
        odd = numbers(said, "odd ")
        expected = list(range(5, found[-1] + 2, 5))
        assert odd in (expected, expected[:-1], expected[:-2]), f"{task}: a line on stderr"


def test_service_logs_come_from_every_node_in_the_order_of_their_times(cluster: Cluster) -> None:
    create(cluster, 4, QUIET)

    def last_words() -> int:
        return cluster.lab.sh("h1", "pyswarm", "service", "logs", "web").stderr.count("three")

    wait_until(lambda: last_words() == 4, 20, "all have said all")
    for program in ("pyswarm", "docker"):
        done = cluster.lab.sh("h2", program, "service", "logs", "-t", "web")
        out = [line.split(" ", 1) for line in done.stdout.splitlines()]
        assert [time for time, _ in out] == sorted(time for time, _ in out)
        found = [LINE.fullmatch(text) for _, text in out]
        assert sorted(m["text"] for m in found if m) == ["one"] * 4 + ["two"] * 4
        tasks = {m["task"]: m["node"] for m in found if m}
        assert tasks == {f"{t.name}.{t.id[:12]}": t.node for t in cluster.running("web")}
        assert len(set(tasks.values())) > 1
        assert done.stderr.count("| three") == 4
        tail = cluster.lab.sh("h2", program, "service", "logs", "--tail", "1", "--raw", "web")
        assert (tail.stdout, tail.stderr) == ("", "three\n" * 4), "of each task"
        task = cluster.running("web")[0]
        one = cluster.lab.sh("h3", program, "service", "logs", "--no-task-ids", task.id)
        assert one.stdout == f"{task.name}@{task.node}    | one\n{task.name}@{task.node}    | two\n"
        later = cluster.lab.sh("h2", program, "service", "logs", "--since", "0s", "web")
        assert (later.stdout, later.stderr) == ("", "")


@pytest.mark.long
def test_followed_log_lines_come_once_while_services_scale_and_leaders_die(
    cluster: Cluster, tmp_path: Path
) -> None:
    create(cluster, 2)
    with followers(cluster, tmp_path) as following:
        wait_lines(following, "web.1", 10)
        cluster.lab.sh("h1", "pyswarm", "service", "scale", "-d", "web=4")
        for task in ("web.3", "web.4"):
            wait_lines(following, task, 10)
        cluster.lab.kill(cluster.leader(), "manager")
        for task in ("web.1", "web.4"):
            wait_lines(following, task, 20)
        cluster.lab.sh("h1", "pyswarm", "service", "scale", "-d", "web=3")
        cluster.wait_running("web", 3)
        wait_lines(following, "web.3", 20)
        for follower in following:
            wait_until(lambda f=follower: last_words(f, "web.4") == "bye", 20, "web.4 says bye")  # type: ignore[misc]
        assert following[0].interrupt() == 130
        assert following[1].interrupt() != 0
        for follower in following:
            assert_each_line_once(follower)
            assert len(follower.lines) == 4


@pytest.mark.long
def test_followed_log_lines_come_once_while_engines_daemons_and_links_fail(
    cluster: Cluster, tmp_path: Path
) -> None:
    create(cluster, 4)
    first = {f"{t.name}.{t.id[:12]}" for t in cluster.running("web")}
    victim = next(t.name for t in cluster.running("web") if t.node == "h4")
    with followers(cluster, tmp_path, "--tail", "2") as following:
        wait_lines(following, victim, 10)
        for what in ("engine", "daemon"):
            cluster.lab.kill("h4", what)
            cluster.lab.start("h4", what)
            wait_lines(following, victim, 20)
        # The link is back before the node counts as down.
        cluster.lab.cut("h4")
        cluster.lab.heal("h4")
        wait_lines(following, victim, 40)
        arrived = [follower.lines for follower in following]
    # A line that the engine had read but not stored when it was killed is lost, so the engine's log is the truth.
    stored = {
        f"{t.name}.{t.id[:12]}": cluster.lab.docker(t.node, "logs", t.container)
        for t in cluster.tasks("web")
        if t.container
    }
    for lines in arrived:
        assert len(lines) >= 4
        for task, said in lines.items():
            for word, text in (("line ", stored[task].stdout), ("odd ", stored[task].stderr)):
                found, there = numbers(said, word), numbers(text.splitlines(), word)
                # A task that replaced another may have started so late that only one of its streams has lines.
                assert found or task not in first, f"{task}: a stream is missing"
                between = [n for n in there if found and found[0] <= n <= found[-1]]
                assert found == between, f"{task}: missing or twice"


def test_logs_include_tasks_that_have_ended(cluster: Cluster) -> None:
    create(cluster, 1, QUIET)
    first = cluster.running("web")[0]
    wait_until(
        lambda: cluster.lab.sh("h1", "docker", "service", "logs", "web").stderr.count("| three") == 1,
        20,
        "it has said all",
    )
    cluster.lab.docker(first.node, "kill", first.container)
    wait_until(lambda: [t.id for t in cluster.running("web") if t.id != first.id], 30, "a replacement")
    wait_until(
        lambda: cluster.lab.sh("h1", "docker", "service", "logs", "web").stdout.count("| two") == 2,
        20,
        "both tasks' lines",
    )
    one = cluster.lab.sh("h1", "pyswarm", "service", "logs", "-f", "--raw", first.id)
    assert (one.stdout, one.stderr) == ("one\ntwo\n", "three\n"), "following ends with the task"


@pytest.mark.long
def test_following_a_log_ends_when_the_service_is_removed(cluster: Cluster, tmp_path: Path) -> None:
    create(cluster, 2)
    with followers(cluster, tmp_path) as following:
        wait_lines(following, "web.1", 5)
        wait_lines(following, "web.2", 5)
        cluster.lab.sh("h1", "pyswarm", "service", "rm", "web")
        for follower in following:
            assert follower.process.wait(40) == 0
            assert_each_line_once(follower)
            assert [last_words(follower, task) for task in ("web.1", "web.2")] == ["bye", "bye"]


def test_the_log_of_a_terminal_is_raw(cluster: Cluster) -> None:
    create(cluster, 1, QUIET, "--tty")
    for program in ("pyswarm", "docker"):
        refused = cluster.lab.sh("h2", program, "service", "logs", "web", check=False)
        assert refused.returncode == 1
        assert "tty service logs only supported with --raw" in refused.stderr
        wait_until(
            lambda program=program: (  # type: ignore[misc]
                cluster.lab.sh("h2", program, "service", "logs", "--raw", "web").stdout == "one\ntwo\nthree\n"
            ),
            20,
            "all it said",
        )
