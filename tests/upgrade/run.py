"""``make test-upgrade``: a swarm of the previous release is upgraded one host after the other, while a service
there answers requests without a break. Meanwhile a host goes back to the previous release, and workers of both
releases learn of each new service.

The arguments choose among the ``SCENARIOS``; without any, all run. It needs a quiet machine: a host's tasks are
replaced if its daemon is down for 15 s.
"""

import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy")]

from kept_data import KeptData  # noqa: E402
from releases import PREVIOUS, RELEASES  # noqa: E402
from restores import restore_backups  # noqa: E402
from support.env import wait_until  # noqa: E402
from support.lab import Lab  # noqa: E402
from support.requester import Requester  # noqa: E402
from support.steps import step  # noqa: E402
from volumes import upgrade_volumes  # noqa: E402

from pyswarm.common.backups.swarm_file import decode_backup  # noqa: E402
from pyswarm.common.compatibility.formats import NEWEST_FORMAT  # noqa: E402
from pyswarm.manager.consensus.state.entry import schema_of  # noqa: E402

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
STACK = """
services:
  app: {image: busybox, command: sleep 9999, stop_grace_period: 1s, secrets: [key], deploy: {mode: global}}
secrets:
  key: {file: /etc/hostname}
"""


class Swarm:
    """Managers and a worker of the previous release, and a worker of this release, on a lab."""

    def __init__(self, lab: Lab, managers: int) -> None:
        self.lab = lab
        self.hosts = [f"h{number}" for number in range(1, managers + 3)]
        *self.managers, self.old_worker, self.new_worker = self.hosts
        #: How many requests have failed, including the lookups that timed out although no restart explains it.
        self.failed = 0

    def form(self) -> KeptData:
        """Makes the swarm, its services, and the data that has to outlast the upgrade."""
        lab = self.lab
        with step(f"release {PREVIOUS.version} runs on {', '.join(self.hosts[:-1])}"), PREVIOUS.daemons():
            lab.up(len(self.hosts))
            lab.sh("h1", "pyswarm", "swarm", "init", "--advertise-addr", lab.ip("h1"))
            for host in self.managers[1:]:
                self._join(host, "manager")
            self._join(self.old_worker, "worker")
        with step("a worker of this release joins them"):
            lab.kill(self.new_worker, "daemon", "TERM")
            lab.start(self.new_worker, "daemon")
            self._join(self.new_worker, "worker")
            lab.sh("h1", "pyswarm", "network", "create", "-d", "overlay", "inner")
            lab.sh("h1", "pyswarm", "secret", "create", "word", "/etc/hostname")
            create = ("pyswarm", "service", "create", "-q", "--network", "inner", "--secret", "word")
            lab.sh("h1", *create, "--name", "web", "--replicas", "6", "-p", "8080:80", "busybox", "sh", "-c", WEB)
            lab.sh("h1", *create, "--name", "client", "--mode", "global", "busybox", "sh", "-c", CLIENT)
            self.learn("joined")
        with step(f"release {PREVIOUS.version} serves a domain from a volume with a standby and a backup"):
            return KeptData(lab, self.new_worker)

    def _join(self, host: str, role: str) -> None:
        token = self.lab.sh("h1", "pyswarm", "swarm", "join-token", "-q", role).stdout.strip()
        self.lab.sh(host, "pyswarm", "swarm", "join", "--token", token, f"{self.lab.ip('h1')}:2377")

    def learn(self, name: str) -> None:
        """Creates a service on a manager, and waits until containers on the workers know its name."""
        lab, name = self.lab, f"new-{name}"
        create = ("pyswarm", "service", "create", "-q", "--network", "inner", "--constraint", "node.role==manager")
        lab.sh("h1", *create, "--name", name, "busybox", "sleep", "9999")
        for host in (self.old_worker, self.new_worker):
            ask = (host, "exec", self._client(host), "nslookup", name)
            wait_until(lambda ask=ask: lab.docker(*ask, check=False).returncode == 0, 20, f"{host} knows it")

    def deploy_twice(self, name: str) -> None:
        """Deploys a stack with a secret and a task on every host. Raises if a deployment is refused."""
        lab, file = self.lab, self.lab.datadir / "stack.yml"
        file.write_text(STACK)
        options = ("--resolve-image=never", "--require-backup", "--detach")
        for _ in range(2):
            lab.sh("h1", "pyswarm", "stack", "deploy", *options, "-c", str(file), name)
        for host in self.hosts:
            listed = (host, "ps", "-q", "--filter", f"name={name}_app")
            wait_until(lambda listed=listed: lab.docker(*listed).stdout, LIMIT_S, f"{host} runs it")

    def stored_format(self) -> int:
        """Returns the format of the managers' store, as a backup shows it."""
        file = self.lab.datadir / "swarm.backup"
        self.lab.sh("h1", "pyswarm", "swarm", "backup", str(file))
        return schema_of(decode_backup(file.read_bytes()).state)

    def replace(self, host: str, *, keeps_names: bool = True) -> None:
        """Restarts a host's daemon with the release that is selected now, while requests go to another host's
        published port. Counts the requests that fail, and with ``keeps_names`` the lookups that time out beyond
        what the restart explains.
        """
        lab, other = self.lab, next(other for other in self.hosts if other != host)
        asked = other if other in self.managers else "h1"
        before, timed_out_before = self._tasks(asked), self._lookups(host)["timed-out"]
        with Requester(f"/run/netns/{lab.netns(other)}", lab.ip(other), 8080, dense=4) as requester:
            stopped_s = time.monotonic()
            lab.kill(host, "daemon", "TERM")
            lab.start(host, "daemon")
            down_s = time.monotonic() - stopped_s
            print(f"    the daemon was down for {down_s:.1f} s, until {time.strftime('%T', time.gmtime())}")
            wanted = ["ready", "reachable"] if host in self.managers else ["ready"]
            wait_until(lambda: self.state_of(host, asked) == wanted, LIMIT_S, f"{host} is back")
            time.sleep(5)  # requests go on for a while after it
        print(f"    to a published port: {requester.tally}")
        assert self._tasks(asked) == before, "tasks were replaced"
        assert lab.docker(host, "exec", self._client(host), "cat", "/run/secrets/word").stdout, "a secret is gone"
        timed_out = self._lookups(host)["timed-out"] - timed_out_before
        print(f"    lookups that timed out: {timed_out}")
        self.failed += requester.tally.failed
        if keeps_names:
            self.failed += max(0, timed_out - int(down_s // LOOKUP_TIMEOUT_S))

    def finish(self, kept: KeptData) -> None:
        """Upgrades the last manager and then the last worker, and checks the swarm and its data."""
        assert self.stored_format() <= PREVIOUS.format
        with step(f"{self.managers[-1]} is upgraded, and the swarm stores format {NEWEST_FORMAT}"):
            self.replace(self.managers[-1])
            wait_until(lambda: self.stored_format() == NEWEST_FORMAT, LIMIT_S, "the upgrade is recorded")
            self.learn("upgraded")
        with step(f"the worker of {PREVIOUS.version} still gets new tasks, and is upgraded"):
            self.deploy_twice("upgraded")
            self.replace(self.old_worker)
            self.lab.sh("h1", "pyswarm", "network", "check")
        with step("the published port answers over IPv6"):
            wait_until(lambda: all(map(self._answers_over_ipv6, self.hosts)), LIMIT_S, "all hosts answer")
        self.failed += self.failed_lookups()
        with step("the volume is served, its backup is restored, and its standby takes over"):
            kept.check()

    def failed_lookups(self) -> int:
        """Returns how many requests by name have failed so far on all hosts, other than by a timeout."""
        asked = sum(map(self._lookups, self.hosts), Counter[str]())
        print(f"--- in containers, by name, until now: {dict(asked)}")
        for host in self.hosts if asked["failed"] else ():
            for line in self.lab.docker(host, "logs", "--timestamps", self._client(host)).stderr.splitlines():
                print(f"    {host}: {line}")
        return asked["failed"]

    def state_of(self, host: str, asked: str = "h1") -> list[str]:
        """Returns the state of a host and of its manager, as the manager ``asked`` shows them."""
        shown = "{{.Status.State}} {{if .ManagerStatus}}{{.ManagerStatus.Reachability}}{{end}}"
        return self.lab.sh(asked, "pyswarm", "node", "inspect", host, "-f", shown, check=False).stdout.split()

    def _answers_over_ipv6(self, host: str) -> bool:
        request = ("curl", "-gsf", "-m", "3", "--noproxy", "*", "http://[::1]:8080/")
        return self.lab.sh(host, *request, check=False).returncode == 0

    def _tasks(self, asked: str) -> set[str]:
        """Returns the IDs of all tasks that are meant to run."""
        listed = ("service", "ps", "-q", "--filter", "desired-state=running", "web", "client")
        return set(self.lab.sh(asked, "pyswarm", *listed).stdout.split())

    def _lookups(self, host: str) -> Counter[str]:
        """Counts the results of the requests by name that a host's client has made so far."""
        return Counter(self.lab.docker(host, "logs", self._client(host)).stdout.split())

    def _client(self, host: str) -> str:
        """Returns the container on a host that asks for ``web`` by name."""
        return self.lab.docker(host, "ps", "-q", "--filter", "name=client").stdout.strip()


def upgrade_three_managers() -> int:
    """Upgrades a swarm with three managers. Returns how many requests failed."""
    with Lab("upgr") as lab:
        swarm = Swarm(lab, 3)
        kept = swarm.form()
        for host in ("h1", "h2"):
            with step(f"{host} is upgraded"):
                swarm.replace(host)
                swarm.learn(host)
        with step(f"a stack is deployed twice, without anything that {PREVIOUS.version} cannot read"):
            swarm.deploy_twice("mixed")
        with step("h2 goes back"), PREVIOUS.daemons():
            swarm.replace("h2")
            swarm.learn("back")
        with step("h2 is upgraded again"):
            swarm.replace("h2")
        swarm.finish(kept)
        with step("h3 goes back, and its manager stops"):
            with PREVIOUS.daemons():
                lab.kill("h3", "daemon", "TERM")
                lab.verb("start", "h3", "daemon", check=False)
            wait_until(lambda: swarm.state_of("h3")[1:] == ["unreachable"], LIMIT_S, "its manager is gone")
            print(lab.sh("h3", "pyswarm", "node", "ls", check=False).stderr)
        with step("it is upgraded, and continues"):
            swarm.replace("h3", keeps_names=False)
            lab.sh("h3", "pyswarm", "secret", "inspect", "upgraded_key")
        before = swarm.failed_lookups()
        with step("all managers get the next release, which is the same"):
            for host in swarm.managers:
                swarm.replace(host)
        return swarm.failed + swarm.failed_lookups() - before


def upgrade_only_manager() -> int:
    """Upgrades a swarm with one manager. Returns how many requests failed."""
    with Lab("upon") as lab:
        swarm = Swarm(lab, 1)
        kept = swarm.form()
        with step(f"{swarm.old_worker} is upgraded"):
            swarm.replace(swarm.old_worker)
            swarm.deploy_twice("mixed")
        with step(f"{swarm.old_worker} goes back"), PREVIOUS.daemons():
            swarm.replace(swarm.old_worker)
            swarm.learn("back")
        swarm.finish(kept)
        return swarm.failed


#: Each scenario returns how many of its requests or checks have failed.
SCENARIOS: dict[str, Callable[[], int]] = {
    "three-managers": upgrade_three_managers,
    "one-manager": upgrade_only_manager,
    "volumes": lambda: upgrade_volumes(PREVIOUS),
    # The last release that did not record the states of copies.
    "older-volumes": lambda: upgrade_volumes(RELEASES["0.6"]),
    "restores": restore_backups,
    "older-swarm": lambda: subprocess.call([sys.executable, ROOT / "tests/systemd/older_swarm.py"]),
}


def main(names: list[str]) -> int:
    """Prints each step and what came of it. Returns 1 if a request or a check has failed."""
    if unknown := set(names) - SCENARIOS.keys():
        sys.exit(f"there is no scenario {', '.join(sorted(unknown))}: choose from {', '.join(SCENARIOS)}")
    PREVIOUS.install()
    failed = [name for name in names or SCENARIOS if SCENARIOS[name]()]
    for name in failed:
        print(f"FAILED: {name}")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
