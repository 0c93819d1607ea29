"""``make test-upgrade``: three managers of the first release are upgraded one after the other, while a service
there answers requests without a break; meanwhile one goes back to the first release. Workers of both releases
learn of each new service, whatever the managers are.

The first release is made from this clone's history, with an environment of its own.
"""

import os
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy")]

from support.env import wait_until  # noqa: E402
from support.lab import Lab  # noqa: E402
from support.requester import Requester  # noqa: E402
from support.steps import step  # noqa: E402

FIRST_RELEASE = "a93a4be"
FOLDER = Path("/var/tmp") / f"pyswarm-{FIRST_RELEASE}"
HOSTS = ("h1", "h2", "h3")
OLD_WORKER, NEW_WORKER = WORKERS = "h4", "h5"
LIMIT_S = 60.0
#: A web server, and on each host a client that asks it by its name.
WEB = "mkdir -p /www && hostname >/www/index.html && exec httpd -f -h /www"
CLIENT = "while usleep 10000; do timeout 20 wget -qO /dev/null http://web/ && echo good || echo failed; done"


def main() -> int:
    """Prints each step and what came of it; 1 if a request failed."""
    make_first_release()
    failed = 0
    with Lab("upgr") as lab:
        with step("three managers and a worker of the first release"), release(FOLDER):
            lab.up(len(HOSTS) + len(WORKERS))
            lab.sh("h1", "pyswarm", "swarm", "init", "--advertise-addr", lab.ip("h1"))
            for host in HOSTS[1:]:
                join(lab, host, "manager")
            join(lab, OLD_WORKER, "worker")
        with step("a worker of this release joins them"):
            lab.kill(NEW_WORKER, "daemon", "TERM")
            lab.start(NEW_WORKER, "daemon")
            join(lab, NEW_WORKER, "worker")
            lab.sh("h1", "pyswarm", "network", "create", "-d", "overlay", "inner")
            create = ("pyswarm", "service", "create", "-q", "--network", "inner")
            lab.sh("h1", *create, "--name", "web", "--replicas", "6", "-p", "8080:80", "busybox", "sh", "-c", WEB)
            lab.sh("h1", *create, "--name", "client", "--mode", "global", "busybox", "sh", "-c", CLIENT)
            learn(lab, "h5")
        for host in HOSTS[:2]:
            with step(f"{host} is upgraded"):
                failed += replace(lab, host)
                learn(lab, host)
        with step("h2 goes back, as nothing is stored that the first release cannot read"), release(FOLDER):
            failed += replace(lab, "h2")
            learn(lab, "back")
        with step("h2 is upgraded again"):
            failed += replace(lab, "h2")
        new = ("pyswarm", "config", "create", "--template-driver", "golang", "new", "/etc/hostname")
        with step("what the first release cannot store is refused"):
            refused = lab.sh("h1", *new, check=False)
            print(f"    {refused.stderr.strip()}")
            assert refused.returncode == 1
            # The one that leads is named by its address.
            assert "h3" in refused.stderr or lab.ip("h3") in refused.stderr
        with step("h3 is upgraded, and the same is stored"):
            failed += replace(lab, "h3")
            lab.sh("h1", *new)
            learn(lab, "h3")
        with step("all managers encrypt their disks"):
            wait_until(lambda: all(map(encrypted, (lab.datadir / host for host in HOSTS))), LIMIT_S, "they do")
        with step("h3 goes back, and its manager stops"):
            with release(FOLDER):
                lab.kill("h3", "daemon", "TERM")
                lab.verb("start", "h3", "daemon", check=False)
            wait_until(lambda: state_of(lab, "h3")[1:] == ["unreachable"], LIMIT_S, "its manager is gone")
            print(lab.sh("h3", "pyswarm", "node", "ls", check=False).stderr)
        with step("it is upgraded, and goes on"):
            failed += replace(lab, "h3")
            lab.sh("h3", "pyswarm", "config", "inspect", "new")
        # While the first release is replaced, its host refuses names. That of the new one does not.
        before = failed_lookups(lab)
        with step("all hosts get the next release, which is the same"):
            failed += sum(replace(lab, host) for host in HOSTS)
        failed += failed_lookups(lab) - before
    return int(failed > 0)


def join(lab: Lab, host: str, role: str) -> None:
    """Adds a host to the swarm."""
    token = lab.sh("h1", "pyswarm", "swarm", "join-token", "-q", role).stdout.strip()
    lab.sh(host, "pyswarm", "swarm", "join", "--token", token, f"{lab.ip('h1')}:2377")


def learn(lab: Lab, name: str) -> None:
    """Creates a service on another host, and waits until containers on the workers know its name."""
    name = f"new-{name}"
    create = ("pyswarm", "service", "create", "-q", "--network", "inner", "--constraint", "node.role==manager")
    lab.sh("h1", *create, "--name", name, "busybox", "sleep", "9999")
    for host in WORKERS:
        ask = ("exec", client(lab, host), "nslookup", name)
        wait_until(
            lambda ask=ask, host=host: lab.docker(host, *ask, check=False).returncode == 0, 20, f"{host} knows it"
        )


def encrypted(host: Path) -> bool:
    """Whether a manager's disk does not show the CA's key any more."""
    files = (host / "pyswarm" / "manager" / "raft").iterdir()
    return not any(b"BEGIN PRIVATE KEY" in path.read_bytes() for path in files)


def make_first_release() -> None:
    """Makes the first release's files and environment, unless they exist."""
    if (FOLDER / "made").exists():
        return
    with step("the first release is installed, once"):
        shutil.rmtree(FOLDER, ignore_errors=True)
        FOLDER.mkdir()
        archive = subprocess.run(["git", "archive", FIRST_RELEASE], cwd=ROOT, capture_output=True, check=True)
        subprocess.run(["tar", "-x", "-C", str(FOLDER)], input=archive.stdout, check=True)
        subprocess.run([sys.executable, "-m", "venv", str(FOLDER / ".venv")], check=True)
        subprocess.run([str(FOLDER / ".venv/bin/pip"), "install", "-q", "-e", str(FOLDER)], check=True)
        (FOLDER / "made").touch()


@contextmanager
def release(folder: Path) -> Iterator[None]:
    """Daemons that are started meanwhile are of that release."""
    os.environ["PYSWARM_LAB_DAEMON"] = str(folder / ".venv" / "bin" / "pyswarmd")
    try:
        yield
    finally:
        del os.environ["PYSWARM_LAB_DAEMON"]


def replace(lab: Lab, host: str) -> int:
    """Starts a host's daemon anew, from the release that daemons are of now, while requests go to another host's
    published port. Returns how many of them failed."""
    other = next(other for other in HOSTS if other != host)
    before = tasks(lab, other)
    with Requester(f"/run/netns/{lab.netns(other)}", lab.ip(other), 8080, dense=4) as requester:
        lab.kill(host, "daemon", "TERM")
        lab.start(host, "daemon")
        wait_until(lambda: state_of(lab, host, other) == ["ready", "reachable"], LIMIT_S, f"{host} is back")
        time.sleep(5)  # requests go on for a while after it
    print(f"    to a published port: {requester.tally}")
    assert tasks(lab, other) == before, "tasks were replaced"
    return requester.tally.failed


def tasks(lab: Lab, host: str) -> set[str]:
    """The ids of all tasks that are meant to run."""
    listed = lab.sh(host, "pyswarm", "service", "ps", "-q", "--filter", "desired-state=running", "web", "client")
    return set(listed.stdout.split())


def failed_lookups(lab: Lab) -> int:
    """How many requests by name failed so far in containers on all hosts."""
    asked: Counter[str] = Counter()
    for host in HOSTS:
        asked.update(lab.docker(host, "logs", client(lab, host)).stdout.split())
    print(f"--- in containers, by name, until now: {dict(asked)}")
    return asked["failed"]


def client(lab: Lab, host: str) -> str:
    """The container on a host that asks for ``web`` by name."""
    return lab.docker(host, "ps", "-q", "--filter", "name=client").stdout.strip()


def state_of(lab: Lab, host: str, asked: str = "h1") -> list[str]:
    """Returns the state of a host and of its manager, as another host shows them."""
    shown = "{{.Status.State}} {{.ManagerStatus.Reachability}}"
    return lab.sh(asked, "pyswarm", "node", "inspect", host, "-f", shown, check=False).stdout.split()


if __name__ == "__main__":
    sys.exit(main())
