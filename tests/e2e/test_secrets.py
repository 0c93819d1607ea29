"""Secrets and configs on real hosts, through both clients: read where they should be, and found nowhere else."""

import base64
import hashlib
import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.cluster import Cluster, RunningTask
from support.env import wait_until

pytestmark = pytest.mark.e2e

MARKER = "hunter2-e2e-marker-c0ffee"
#: Sent in clear text, to see that the search finds what there is.
VISIBLE = "visible-e2e-marker"
ON_THE_WORKER = "--constraint=node.hostname==h4"
#: Ends at once when asked to.
IDLE = (
    "--stop-grace-period",
    "1s",
    "busybox:latest",
    "sh",
    "-c",
    "trap 'exit 0' TERM; while :; do sleep 60 & wait; done",
)


@pytest.fixture
def swarm(cluster: Cluster) -> Iterator[Cluster]:
    """The cluster, with h4 its only worker; without secrets and configs afterwards, also in memory."""
    yield cluster
    cluster.ask = "h1"
    cluster.lab.mend(["h4"])
    wait_until(cluster.leader, 30, "a leader")
    for kind in ("services", "secrets", "configs"):
        for obj in cluster.get(f"/{kind}"):
            cluster.request("DELETE", f"/{kind}/{obj['ID']}")
    wait_until(lambda: not any(folders(cluster, host) for host in cluster.hosts), 40, "no secret left in memory")


def folders(cluster: Cluster, host: str) -> list[str]:
    """The mounts with secrets and configs on a host."""
    below = f"{cluster.lab.datadir}/run/{host}/files/"
    points = [line.split(" ")[4] for line in Path("/proc/self/mountinfo").read_text().splitlines()]
    return [point for point in points if point.startswith(below)]


def on_disk(cluster: Cluster, text: str) -> set[str]:
    """The files of all hosts in which ``text`` stands, without what is only mounted there."""
    datadir = str(cluster.lab.datadir)
    found = subprocess.run(
        ["find", datadir, "-xdev", "-type", "f", "-exec", "grep", "-laF", "--", text, "{}", "+"],
        capture_output=True,
        text=True,
        check=False,
    )
    return {path.removeprefix(f"{datadir}/") for path in found.stdout.splitlines()}


def inside(cluster: Cluster, task: RunningTask, script: str) -> str:
    return cluster.lab.docker(task.node, "exec", task.container, "sh", "-c", script, check=False).stdout.strip()


def create(cluster: Cluster, client: str, *options: str) -> None:
    more = ("--no-resolve-image",) if client == "docker" else ()
    cluster.lab.sh("h1", client, "service", "create", "-d", *more, *options, *IDLE)


def piped(cluster: Cluster, client: str, kind: str, name: str, text: str) -> None:
    cluster.lab.sh("h1", "sh", "-c", f"printf %s '{text}' | {client} {kind} create {name} -")


@contextmanager
def packets(cluster: Cluster, file: Path) -> Iterator[None]:
    """Writes all packets of all hosts into files, also those on their loopback devices."""
    captures = [
        cluster.lab.popen(host, "tcpdump", "-Z", "root", "-i", "any", "-U", "-w", f"{file}.{host}")
        for host in cluster.hosts
    ]
    try:
        for host in cluster.hosts:
            wait_until(lambda h=host: seen(cluster, h, file), 20, f"packets of {host}")  # type: ignore[misc]
        yield
    finally:
        for capture in captures:
            capture.terminate()
            capture.communicate(timeout=20)


def seen(cluster: Cluster, host: str, file: Path) -> bool:
    """Sends a word in clear text to another host, and looks whether it was captured."""
    other = cluster.lab.ip("h2" if host == "h1" else "h1")
    cluster.lab.sh(host, "bash", "-c", f"echo {VISIBLE} > /dev/udp/{other}/9")
    captured = Path(f"{file}.{host}")
    return captured.exists() and VISIBLE.encode() in captured.read_bytes()


@pytest.mark.parametrize("client", ["pyswarm", "docker"])
def test_payloads_are_readable_only_in_containers_that_use_them(swarm: Cluster, client: str) -> None:
    piped(swarm, client, "secret", "tok", f"{MARKER}-{client}")
    piped(swarm, client, "config", "conf", "x=1")
    piped(swarm, client, "config", "--template-driver golang tmpl", '{{.Node.Hostname}} {{len (secret "t/tok")}}')
    create(
        swarm, client, "--name", "web", "--secret", "source=tok,target=t/tok,uid=1000,gid=50,mode=0400",
        "--secret", "source=tok,target=/etc/app/tok", "--config", "conf", "--config", "tmpl", "--read-only",
        ON_THE_WORKER,
    )  # fmt: skip
    (task,) = swarm.wait_running("web", 1)
    shown = inside(
        swarm, task, "stat -c '%a %u %g' /run/secrets/t/tok /etc/app/tok /conf; cat /run/secrets/t/tok /conf"
    )
    assert shown == f"400 1000 50\n444 0 0\n444 0 0\n{MARKER}-{client}x=1"
    assert inside(swarm, task, "cat /tmpl") == f"h4 {len(MARKER) + 1 + len(client)}"
    assert "Read-only" in inside(swarm, task, "(echo x > /run/secrets/t/tok) 2>&1")
    assert len(folders(swarm, "h4")) == 1
    assert not any(folders(swarm, host) for host in swarm.managers)

    swarm.lab.sh("h1", client, "service", "update", "-d", "--force", "web")
    wait_until(lambda: any(t.id != task.id for t in swarm.running("web")), 30, "a new task")
    wait_until(lambda: len(folders(swarm, "h4")) == 1, 20, "the first task's files to go")
    swarm.lab.sh("h1", client, "service", "rm", "web")
    wait_until(lambda: not folders(swarm, "h4"), 30, "its files to go")


def fail_over_the_secret(swarm: Cluster) -> list[str]:
    """Has tasks rejected for templates that use the secret ``tok``, or are secret. Returns their errors."""
    mistakes = {
        "typo": ("config", '{{(secret "tok").Value}}'),
        "nested": ("config", '{{secret (secret "tok")}}'),
        "unparsed": ("secret", f'{{{{1 "{MARKER}""x"}}}}'),
    }
    for name, (kind, template) in mistakes.items():
        piped(swarm, "pyswarm", kind, f"--template-driver golang {name}", template)
        uses = ("--secret", "tok", f"--{kind}", name)
        create(swarm, "docker", ON_THE_WORKER, "--restart-condition=none", "--name", name, *uses)

    def errors() -> list[str]:
        return [error for task in swarm.get("/tasks") if "template" in (error := task["Status"].get("Err", ""))]

    wait_until(lambda: len(errors()) >= len(mistakes), 30, "the tasks to be rejected")
    return errors()


def test_a_secret_is_found_nowhere_but_in_the_memory_of_its_task(swarm: Cluster, tmp_path: Path) -> None:
    """Looks on all disks (with etcd's data and all logs), on the wire, and in what people are shown. Other
    services fail over the secret, as errors reach more places than anything else."""
    said = ""
    with packets(swarm, tmp_path / "packets"):
        piped(swarm, "pyswarm", "secret", "tok", MARKER)
        create(swarm, "docker", ON_THE_WORKER, "--name", "web", "--secret", "tok")
        (task,) = swarm.wait_running("web", 1)
        assert inside(swarm, task, "cat /run/secrets/tok") == MARKER
        errors = fail_over_the_secret(swarm)
        for client in ("pyswarm", "docker"):
            for line in ("secret inspect tok", "secret ls", "service inspect web", "service ps --no-trunc web"):
                said += swarm.lab.sh("h1", client, *line.split()).stdout
        for line in ("status --format json", "service why typo", "events --filter type=task --since 1 --until 0s"):
            said += swarm.lab.sh("h1", "pyswarm", *line.split(), check=False).stdout
        said += json.dumps([swarm.get(path) for path in ("/secrets", "/services", "/tasks", "/info")])
        said += json.dumps(swarm.containers("h4"))
    assert all(json.dumps(error) in said for error in errors)
    assert MARKER not in said
    assert not [path.name for path in tmp_path.iterdir() if MARKER.encode() in path.read_bytes()]
    assert on_disk(swarm, MARKER) == set()
    assert on_disk(swarm, "busybox"), "the search finds what there is"


def test_a_secret_changes_under_services_which_go_back_if_no_task_survives_it(swarm: Cluster) -> None:
    lab = swarm.lab
    piped(swarm, "docker", "secret", "tok", "one")
    picky = f"grep -q bad /run/secrets/tok && exit 3; {IDLE[-1]}"
    # On a busy machine it may take seconds until a task that ends at once is known to have failed.
    options = ("--update-monitor=5s", "--restart-delay=1s", *IDLE[:-1], picky)
    lab.sh("h1", "pyswarm", "service", "create", "-d", "--name=web", "--replicas=3", "--secret=tok", *options)
    pinned = ("--no-resolve-image", "--name=pinned", "--secret=source=tok@1,target=tok", *options)
    lab.sh("h1", "docker", "service", "create", "-d", *pinned)

    def seen(service: str) -> list[str]:
        return [inside(swarm, task, "cat /run/secrets/tok") for task in swarm.running(service)]

    swarm.wait_running("web", 3)
    swarm.wait_running("pinned", 1)
    done = lab.sh("h2", "sh", "-c", "printf two | pyswarm secret update tok -")
    assert done.stdout.startswith("tok@2\nUpdating service web\n")
    assert (seen("web"), seen("pinned")) == (["two"] * 3, ["one"])
    done = lab.sh("h1", "pyswarm", "secret", "update", "tok@1", "/etc/hostname", check=False)
    assert (done.returncode, "a version never changes: update secret tok instead" in done.stderr) == (2, True)
    done = lab.sh("h1", "sh", "-c", "printf bad | pyswarm secret update --quiet tok -", check=False)
    assert (done.returncode, done.stdout) == (1, "tok@3\n")
    assert "web: service update rolled back due to failure or early termination of task " in done.stderr
    assert "non-zero exit (3)" in done.stderr
    wait_until(lambda: seen("web") == ["two"] * 3, 30, "all tasks have the version before")
    shown = json.loads(lab.sh("h1", "docker", "service", "inspect", "web").stdout)[0]
    assert "; stays with tok@2: with tok@3, task " in shown["UpdateStatus"]["Message"]
    (reference,) = shown["Spec"]["TaskTemplate"]["ContainerSpec"]["Secrets"]
    assert reference["SecretID"] == swarm.get("/secrets")[0]["ID"], "clients look secrets up by their ids"


@pytest.mark.long
def test_secrets_stay_readable_when_daemon_and_engine_restart(swarm: Cluster) -> None:
    lab = swarm.lab
    piped(swarm, "pyswarm", "secret", "tok", MARKER)
    create(swarm, "pyswarm", ON_THE_WORKER, "--name", "web", "--secret", "tok", "--restart-delay", "1s")
    (first,) = swarm.wait_running("web", 1)
    started = swarm.starts_of("web")

    lab.kill("h4", "daemon")
    assert inside(swarm, first, "cat /run/secrets/tok") == MARKER
    lab.start("h4", "daemon")
    lab.kill("h4", "engine")
    lab.start("h4", "engine")
    wait_until(lambda: swarm.node_state("h4") == "ready", 60, "h4 is ready")
    wait_until(lambda: [t.id for t in swarm.running("web")] == [first.id], 60, "the same task")
    assert inside(swarm, first, "cat /run/secrets/tok") == MARKER
    assert swarm.starts_of("web") == started
    (kept,) = folders(swarm, "h4")
    assert kept.endswith(first.id)

    # The killed daemon did not clean up, and the task's secret has to come with the next complete set.
    lab.kill("h4", "daemon")
    lab.docker("h4", "kill", first.container)
    lab.kill(swarm.leader(), "manager")
    # A folder that an earlier daemon left belongs to no task.
    left = Path(kept).parent / "left"
    left.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "left", str(left)], check=True)
    lab.start("h4", "daemon")

    def replaced() -> list[RunningTask]:
        try:
            tasks = swarm.running("web")
        except (AssertionError, OSError):
            return []
        return tasks if len(tasks) == 1 and tasks[0].id != first.id else []

    (second,) = wait_until(replaced, 60, "a new task in its place")
    assert inside(swarm, second, "cat /run/secrets/tok") == MARKER
    wait_until(lambda: len(folders(swarm, "h4")) == 1, 30, "the files of the first to go")
    assert folders(swarm, "h4")[0].endswith(second.id)
    wait_until(lambda: not left.exists(), 40, "what was left over to go")
    assert inside(swarm, second, "cat /run/secrets/tok") == MARKER
    assert on_disk(swarm, MARKER) == set()


@pytest.mark.long
def test_payloads_up_to_the_limits_are_accepted_and_arrive_unchanged(swarm: Cluster, tmp_path: Path) -> None:
    lab = swarm.lab
    payload = tmp_path / "payload"
    limits = {"secret": 512_000, "config": 1_024_000}
    digests = {}
    for kind, limit in limits.items():
        for client in ("pyswarm", "docker"):
            payload.write_bytes(os.urandom(limit))
            digests[kind, client] = hashlib.sha256(payload.read_bytes()).hexdigest()
            lab.sh("h1", client, kind, "create", f"large-{client}", str(payload))
    assert len(swarm.get("/secrets")) == len(swarm.get("/configs")) == 2
    options = [f"--{kind}=source=large-{client},target=/large-{kind}-{client}" for kind, client in digests]
    create(swarm, "pyswarm", "--name", "web", *options)
    (task,) = swarm.wait_running("web", 1)
    for (kind, client), digest in digests.items():
        assert inside(swarm, task, f"sha256sum < /large-{kind}-{client}").split()[0] == digest
    shown = json.loads(lab.sh("h1", "docker", "config", "inspect", "large-docker").stdout)[0]
    assert len(shown["Spec"]["Data"]) == len(base64.b64encode(bytes(limits["config"])))


@pytest.mark.long
def test_a_host_that_leaves_keeps_no_payload(swarm: Cluster) -> None:
    lab = swarm.lab
    piped(swarm, "pyswarm", "secret", "tok", MARKER)
    create(swarm, "pyswarm", ON_THE_WORKER, "--name", "web", "--secret", "tok")
    swarm.wait_running("web", 1)
    assert len(folders(swarm, "h4")) == 1
    token = lab.sh("h1", "pyswarm", "swarm", "join-token", "-q", "worker").stdout.strip()
    try:
        lab.sh("h4", "pyswarm", "swarm", "leave")
        assert folders(swarm, "h4") == []
        assert not [path for path in on_disk(swarm, MARKER) if path.startswith("h4/")]
    finally:
        lab.sh("h1", "pyswarm", "node", "rm", "--force", "h4")
        lab.sh("h4", "pyswarm", "swarm", "join", "--token", token, f"{lab.ip('h1')}:2377")
