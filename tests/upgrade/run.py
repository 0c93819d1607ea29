"""``make test-upgrade``: three managers of an earlier release are upgraded one after the other, while a service
there answers requests without a break; meanwhile one goes back to the earlier release. Workers of both releases
learn of each new service, whatever the managers are. From release 0.6 on, ``volumes.py`` follows on a second lab.

The arguments are the releases to upgrade from; without any, all are. It needs a quiet machine: a host's tasks are
replaced if its daemon is down for 15 s.
"""

import sys
import time
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy")]

import old_addresses  # noqa: E402
import old_volumes  # noqa: E402
from kept_data import FIRST_FORMAT, KeptData  # noqa: E402
from large_data import upgrade_large_data  # noqa: E402
from releases import RELEASES, Release  # noqa: E402
from support.env import wait_until  # noqa: E402
from support.lab import Lab  # noqa: E402
from support.requester import Requester  # noqa: E402
from support.steps import step  # noqa: E402
from volumes import upgrade_volumes  # noqa: E402

from pyswarm.common.backups.swarm_file import decode_backup  # noqa: E402
from pyswarm.common.compatibility import features  # noqa: E402
from pyswarm.common.compatibility.formats import NEWEST_FORMAT  # noqa: E402
from pyswarm.manager.consensus.state.entry import schema_of  # noqa: E402

HOSTS = ("h1", "h2", "h3")
OLD_WORKER, NEW_WORKER = WORKERS = "h4", "h5"
LIMIT_S = 60.0
#: A lookup waits this long for a daemon that restarts, as docs/reference/failures.md states.
LOOKUP_TIMEOUT_S = 8
#: A web server, and on each host a client that asks it by its name.
WEB = "mkdir -p /www && hostname >/www/index.html && exec httpd -f -h /www"
CLIENT = f"""
while usleep 100000; do
  began=$(date +%s)
  if timeout 20 wget -qO /dev/null http://web/; then echo good
  elif [ $(($(date +%s) - began)) -ge {LOOKUP_TIMEOUT_S} ]; then echo timed-out
  else echo failed; fi
done"""
#: Features that are first stored in each format. Managers that do not read it yet refuse them.
NEW_IN_FORMAT = {2: ("pyswarm", "config", "create", "--template-driver", "golang", "new", "/etc/hostname")}
STACK = """
services:
  app: {image: busybox, command: sleep 9999, stop_grace_period: 1s, secrets: [key], deploy: {mode: global}}
secrets:
  key: {file: /etc/hostname}
"""


def main(versions: list[str]) -> int:
    """Prints each step and what came of it; 1 if a request or a check failed."""
    if unknown := set(versions) - RELEASES.keys():
        sys.exit(f"there is no release {', '.join(sorted(unknown))}: choose from {', '.join(RELEASES)}")
    failed = 0
    for version in versions or RELEASES:
        RELEASES[version].install()
        with Lab("upgr") as lab:
            form(lab, RELEASES[version])
            failed += upgrade(lab, RELEASES[version])
        if RELEASES[version].format >= old_volumes.FIRST_FORMAT:
            failed += upgrade_volumes(RELEASES[version])
        if old_volumes.FIRST_FORMAT <= RELEASES[version].format < features.LARGE_BACKUPS:
            upgrade_large_data(RELEASES[version])
    return int(failed > 0)


def form(lab: Lab, old: Release) -> None:
    """Makes a swarm of an earlier release with one worker of this release, and its services."""
    with step(f"three managers and a worker of release {old.version}"), old.daemons():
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
        lab.sh("h1", "pyswarm", "secret", "create", "word", "/etc/hostname")
        create = ("pyswarm", "service", "create", "-q", "--network", "inner", "--secret", "word")
        lab.sh("h1", *create, "--name", "web", "--replicas", "6", "-p", "8080:80", "busybox", "sh", "-c", WEB)
        lab.sh("h1", *create, "--name", "client", "--mode", "global", "busybox", "sh", "-c", CLIENT)
        learn(lab, "h5")


def upgrade(lab: Lab, old: Release) -> int:
    """Upgrades all hosts. Returns how many requests failed."""
    failed = 0
    # While release 0.1 is replaced, its host refuses names. Later ones do not.
    keeps_names = old.version != "0.1"
    lacks_ipv6_ports = old.format < features.IPV6_PORTS
    kept = None
    if old.format >= FIRST_FORMAT:
        with step(f"release {old.version} serves a domain from a volume with a standby and a backup"):
            kept = KeptData(lab)
    addressed = None
    if old.format == old_addresses.FORMAT:
        with step(f"release {old.version} deploys a project, and ignores its addresses"):
            addressed = old_addresses.OldAddresses(lab, old)
    for host in HOSTS[:2]:
        with step(f"{host} is upgraded"):
            failed += replace(lab, host, keeps_names=keeps_names)
            learn(lab, host)
    with step(f"a stack is deployed twice, without anything that {old.version} cannot read"):
        deploy_twice(lab, "mixed")
        if addressed is not None:
            addressed.check_unchanged("before 0.8")
    with step("h2 goes back"), old.daemons():
        failed += replace(lab, "h2", keeps_names=keeps_names)
        learn(lab, "back")
    with step("h2 is upgraded again"):
        failed += replace(lab, "h2", keeps_names=keeps_names)
    too_new = [command for number, command in NEW_IN_FORMAT.items() if number > old.format]
    for command in too_new:
        with step(f"what {old.version} cannot store is refused"):
            refused = lab.sh("h1", *command, check=False)
            print(f"    {refused.stderr.strip()}")
            assert refused.returncode == 1
            # The one that leads is named by its address.
            assert "h3" in refused.stderr or lab.ip("h3") in refused.stderr
    with step(f"h3 is upgraded, and the managers store format {NEWEST_FORMAT} and encrypt their disks"):
        failed += replace(lab, "h3", keeps_names=keeps_names)
        for command in too_new:
            lab.sh("h1", *command)
        wait_until(lambda: stored_format(lab) == NEWEST_FORMAT, LIMIT_S, "the upgrade is recorded")
        wait_until(lambda: all(encrypted(lab.datadir / host) for host in HOSTS), LIMIT_S, "disks are encrypted")
        learn(lab, "h3")
    with step(f"the worker of {old.version} still gets new tasks, and is upgraded"):
        deploy_twice(lab, "upgraded")
        if lacks_ipv6_ports:
            refused = lab.sh("h1", "pyswarm", "swarm", "update", "--ipv6-ports", check=False)
            assert f"upgrade or remove {OLD_WORKER}" in refused.stderr
        failed += replace(lab, OLD_WORKER, keeps_names=keeps_names)
        lab.sh("h1", "pyswarm", "network", "check")
    if addressed is not None:
        with step("the project keeps its task, until down and up apply its addresses"):
            addressed.check_upgraded()
    if lacks_ipv6_ports:
        with step("no port answers over IPv6 until the setting is turned on"):
            assert hosts_with_ipv6_port(lab) == []
            assert "8080/tcp (web)" in lab.sh("h1", "pyswarm", "swarm", "update", "--ipv6-ports").stdout
    with step("the published port answers over IPv6"):
        wait_until(lambda: hosts_with_ipv6_port(lab) == [*HOSTS, *WORKERS], LIMIT_S, "all hosts answer")
    if keeps_names:
        failed += failed_lookups(lab)
    if kept is not None:
        with step("the volume is served, its backup is restored, and its standby takes over"):
            kept.check()
    with step("h3 goes back, and its manager stops"):
        with old.daemons():
            lab.kill("h3", "daemon", "TERM")
            lab.verb("start", "h3", "daemon", check=False)
        wait_until(lambda: state_of(lab, "h3")[1:] == ["unreachable"], LIMIT_S, "its manager is gone")
        print(lab.sh("h3", "pyswarm", "node", "ls", check=False).stderr)
    with step("it is upgraded, and continues"):
        failed += replace(lab, "h3", keeps_names=False)
        lab.sh("h3", "pyswarm", "secret", "inspect", "upgraded_key")
    before = failed_lookups(lab)
    with step("all managers get the next release, which is the same"):
        failed += sum(replace(lab, host) for host in HOSTS)
    return failed + failed_lookups(lab) - before


def hosts_with_ipv6_port(lab: Lab) -> list[str]:
    """Returns the hosts on which the published port answers over IPv6."""
    request = ("curl", "-gsf", "-m", "3", "--noproxy", "*", "http://[::1]:8080/")
    return [host for host in (*HOSTS, *WORKERS) if lab.sh(host, *request, check=False).returncode == 0]


def deploy_twice(lab: Lab, name: str) -> None:
    """Deploys a stack with a secret and a task on every host. Raises if a deployment is refused."""
    file = lab.datadir / "stack.yml"
    file.write_text(STACK)
    for _ in range(2):
        lab.sh("h1", "pyswarm", "stack", "deploy", "--resolve-image", "never", "-d", "-c", str(file), name)
    for host in (*HOSTS, *WORKERS):
        listed = ("ps", "-q", "--filter", f"name={name}_app")
        wait_until(lambda host=host, listed=listed: lab.docker(host, *listed).stdout, LIMIT_S, f"{host} runs it")


def stored_format(lab: Lab) -> int:
    """The format of the managers' store, as a backup shows it."""
    file = lab.datadir / "swarm.backup"
    lab.sh("h1", "pyswarm", "swarm", "backup", str(file))
    return schema_of(decode_backup(file.read_bytes()).state)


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


def replace(lab: Lab, host: str, *, keeps_names: bool = True) -> int:
    """Restarts a host's daemon with the release that is selected now, while requests go to another host's
    published port. Returns how many of them failed, and with ``keeps_names`` how many more lookups timed out than
    the restart explains."""
    other = next(other for other in HOSTS if other != host)
    before, timed_out_before = tasks(lab, other), lookups(lab, host)["timed-out"]
    with Requester(f"/run/netns/{lab.netns(other)}", lab.ip(other), 8080, dense=4) as requester:
        stopped_s = time.monotonic()
        lab.kill(host, "daemon", "TERM")
        lab.start(host, "daemon")
        down_s = time.monotonic() - stopped_s
        print(f"    the daemon was down for {down_s:.1f} s, until {time.strftime('%T', time.gmtime())}")
        wanted = ["ready", "reachable"] if host in HOSTS else ["ready"]
        wait_until(lambda: state_of(lab, host, other) == wanted, LIMIT_S, f"{host} is back")
        time.sleep(5)  # requests go on for a while after it
    print(f"    to a published port: {requester.tally}")
    assert tasks(lab, other) == before, "tasks were replaced"
    assert lab.docker(host, "exec", client(lab, host), "cat", "/run/secrets/word").stdout, "a secret is gone"
    timed_out = lookups(lab, host)["timed-out"] - timed_out_before
    print(f"    lookups that timed out: {timed_out}")
    unexplained = max(0, timed_out - int(down_s // LOOKUP_TIMEOUT_S)) if keeps_names else 0
    return requester.tally.failed + unexplained


def tasks(lab: Lab, host: str) -> set[str]:
    """The ids of all tasks that are meant to run."""
    listed = lab.sh(host, "pyswarm", "service", "ps", "-q", "--filter", "desired-state=running", "web", "client")
    return set(listed.stdout.split())


def failed_lookups(lab: Lab) -> int:
    """How many requests by name failed so far on the managers' hosts, other than by a timeout."""
    asked = sum((lookups(lab, host) for host in HOSTS), Counter[str]())
    print(f"--- in containers, by name, until now: {dict(asked)}")
    for host in HOSTS if asked["failed"] else ():
        for line in lab.docker(host, "logs", "--timestamps", client(lab, host)).stderr.splitlines():
            print(f"    {host}: {line}")
    return asked["failed"]


def lookups(lab: Lab, host: str) -> Counter[str]:
    """Counts the results of the requests by name that a host's client has made so far."""
    return Counter(lab.docker(host, "logs", client(lab, host)).stdout.split())


def client(lab: Lab, host: str) -> str:
    """The container on a host that asks for ``web`` by name."""
    return lab.docker(host, "ps", "-q", "--filter", "name=client").stdout.strip()


def state_of(lab: Lab, host: str, asked: str = "h1") -> list[str]:
    """Returns the state of a host and of its manager, as another host shows them."""
    shown = "{{.Status.State}} {{if .ManagerStatus}}{{.ManagerStatus.Reachability}}{{end}}"
    return lab.sh(asked, "pyswarm", "node", "inspect", host, "-f", shown, check=False).stdout.split()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
