"""A swarm of the previous release is upgraded one host after the other, while a service there answers requests
without a break. Meanwhile a host goes back to the previous release, and workers of both releases learn of each new
service.

These tests need a quiet machine, because a host's tasks are replaced if its daemon is down for 15 s.
"""

import time
from collections import Counter

import pytest
from support.env import wait_until
from support.lab import Lab
from support.requester import Requester
from upgrade.kept_data import KeptData
from upgrade.releases import PREVIOUS

from pyswarm.common.backups.swarm_file import decode_backup
from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.manager.consensus.state.entry import schema_of

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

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
        #: The requests that have failed, and the lookups that have timed out although no restart explains it.
        self._failures: list[str] = []

    def form(self) -> KeptData:
        """Makes the swarm, its services, and the data that has to outlast the upgrade."""
        lab = self.lab
        PREVIOUS.install()
        with PREVIOUS.daemons():
            lab.up(len(self.hosts))
        lab.sh("h1", "pyswarm", "swarm", "init", "--advertise-addr", lab.ip("h1"))
        for host in self.managers[1:]:
            self._join(host, "manager")
        self._join(self.old_worker, "worker")
        lab.kill(self.new_worker, "daemon", "TERM")
        lab.start(self.new_worker, "daemon")
        self._join(self.new_worker, "worker")
        lab.sh("h1", "pyswarm", "network", "create", "-d", "overlay", "inner")
        lab.sh("h1", "pyswarm", "secret", "create", "word", "/etc/hostname")
        create = ("pyswarm", "service", "create", "-q", "--network", "inner", "--secret", "word")
        lab.sh("h1", *create, "--name", "web", "--replicas", "6", "-p", "8080:80", "busybox", "sh", "-c", WEB)
        lab.sh("h1", *create, "--name", "client", "--mode", "global", "busybox", "sh", "-c", CLIENT)
        self.learn("joined")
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
        published port. Notes the requests that fail, and with ``keeps_names`` the lookups that time out beyond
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
            back_at = time.strftime("%T", time.gmtime())
            wanted = ["ready", "reachable"] if host in self.managers else ["ready"]
            wait_until(lambda: self.state_of(host, asked) == wanted, LIMIT_S, f"{host} is back")
            time.sleep(5)  # requests go on for a while after it
        timed_out = self._lookups(host)["timed-out"] - timed_out_before
        report = (
            f"the daemon of {host} was down for {down_s:.1f} s, until {back_at}; "
            f"lookups that timed out: {timed_out}; requests to a published port: {requester.tally}"
        )
        print(report)
        assert requester.tally.good
        assert self._tasks(asked) == before, f"tasks were replaced: {report}"
        assert lab.docker(host, "exec", self._client(host), "cat", "/run/secrets/word").stdout, "a secret is gone"
        if requester.tally.failed or (keeps_names and timed_out > down_s // LOOKUP_TIMEOUT_S):
            self._failures.append(report)

    def finish(self, kept: KeptData) -> None:
        """Upgrades the last manager and then the last worker, and checks the swarm and its data."""
        assert self.stored_format() <= previous_release.FORMAT
        self.replace(self.managers[-1])
        wait_until(lambda: self.stored_format() == NEWEST_FORMAT, LIMIT_S, "the upgrade is recorded")
        self.learn("upgraded")
        self.deploy_twice("upgraded")
        self.replace(self.old_worker)
        self.lab.sh("h1", "pyswarm", "network", "check")
        wait_until(lambda: all(map(self._answers_over_ipv6, self.hosts)), LIMIT_S, "all hosts answer over IPv6")
        self.check_requests()
        kept.check()

    def failed_lookups(self) -> int:
        """Returns how many requests by name have failed so far on all hosts, other than by a timeout."""
        asked = sum(map(self._lookups, self.hosts), Counter[str]())
        print(f"requests by name in containers, until now: {dict(asked)}")
        assert asked["good"]
        return asked["failed"]

    def check_requests(self, excused_lookups: int = 0) -> None:
        """Asserts that no request has failed so far, apart from a number of requests by name."""
        assert self.failed_lookups() == excused_lookups, "".join(
            f"\n{host}: {line}"
            for host in self.hosts
            for line in self.lab.docker(host, "logs", "--timestamps", self._client(host)).stderr.splitlines()
        )
        assert not self._failures, "\n".join(self._failures)

    def state_of(self, host: str, asked: str = "h1") -> list[str]:
        """Returns the state of a host and of its manager, as the manager ``asked`` shows them."""
        shown = "{{.Status.State}} {{if .ManagerStatus}}{{.ManagerStatus.Reachability}}{{end}}"
        return self.lab.sh(asked, "pyswarm", "node", "inspect", host, "-f", shown, check=False).stdout.split()

    def leader(self) -> str:
        """Returns the host whose manager leads."""
        listed = self.lab.sh("h1", "pyswarm", "node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}").stdout
        (host,) = (line.split()[0] for line in listed.splitlines() if line.endswith("Leader"))
        return host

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


def test_three_managers_are_upgraded_and_no_request_fails() -> None:
    with Lab("upgr") as lab:
        swarm = Swarm(lab, 3)
        kept = swarm.form()
        for host in ("h1", "h2"):
            swarm.replace(host)
            swarm.learn(host)
        # The restarts have usually left the previous release in the lead. This release has to lead while it
        # deploys, and must then store nothing that the previous release cannot read.
        with PREVIOUS.daemons():
            swarm.replace("h3")
        assert swarm.leader() != "h3"
        swarm.deploy_twice("mixed")
        with PREVIOUS.daemons():
            swarm.replace("h2")
        swarm.learn("back")
        swarm.replace("h2")
        swarm.finish(kept)

        # A manager that goes back now cannot read the store. It stops, and continues once it is upgraded again.
        with lab.causing_incidents("h3"):
            with PREVIOUS.daemons():
                lab.kill("h3", "daemon", "TERM")
                lab.verb("start", "h3", "daemon", check=False)
            wait_until(lambda: swarm.state_of("h3")[1:] == ["unreachable"], LIMIT_S, "its manager is gone")
            swarm.replace("h3", keeps_names=False)
        lab.sh("h3", "pyswarm", "secret", "inspect", "upgraded_key")

        # All managers get the next release, for which this release stands in.
        excused = swarm.failed_lookups()
        for host in swarm.managers:
            swarm.replace(host)
        swarm.check_requests(excused)


def test_an_only_manager_is_upgraded_and_no_request_fails() -> None:
    with Lab("upon") as lab:
        swarm = Swarm(lab, 1)
        kept = swarm.form()
        swarm.replace(swarm.old_worker)
        swarm.deploy_twice("mixed")
        with PREVIOUS.daemons():
            swarm.replace(swarm.old_worker)
        swarm.learn("back")
        swarm.finish(kept)
