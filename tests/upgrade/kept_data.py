"""What has to outlast an upgrade: a volume with a size, its standby, its backup, a domain's certificate, a waiting
canary and a saved log.
"""

import json
import time

from support.env import wait_until
from support.lab import Lab

_LIMIT_S = 120.0
_NAME = "ledger"
_DOMAIN = "ledger.test"


class KeptData:
    """Data on the hosts of the previous release, which are all hosts but ``new_host``."""

    def __init__(self, lab: Lab, new_host: str) -> None:
        self._lab = lab
        mount = f"source={_NAME},target=/data,volume-opt=size=300M,volume-opt=standby=1"
        placed = ("--constraint", f"node.hostname!={new_host}", "--stop-grace-period", "1s")
        server = ("--domain", _DOMAIN, "busybox", "httpd", "-f", "-h", "/data")
        self._pyswarm("service", "create", "-q", "--name", _NAME, "--mount", mount, *placed, *server)
        self._write("backed up")
        self._backup = self._pyswarm("volume", "backup", _NAME).split()[-1]
        self._write("before the upgrade")
        (lab.datadir / "domain-ca.crt").write_text(self._pyswarm("domain", "ca"))
        self._wait_until_served("before the upgrade")
        self._wait_for_standby()
        create = ("service", "create", "-q", *placed, "--update-monitor", "1s", "--name")
        self._pyswarm(*create, "talker", "busybox", "sh", "-c", "echo said; exec sleep 9999")
        self._pyswarm("service", "rm", "talker")
        self._pyswarm(*create, "beta", "--replicas", "2", "--env", "RELEASE=1", "busybox", "sleep", "9999")
        self._stable_tasks = self._tasks_of_beta()
        self._pyswarm("service", "update", "-q", "--update-canary", "1", "--env-add", "RELEASE=2", "beta")
        self._waiting_tasks = self._tasks_of_beta()

    def check(self) -> None:
        """Checks everything after the upgrade."""
        assert self._pyswarm("service", "logs", "--raw", "--since", "1d", "talker") == "said\n"
        self._check_canary()
        self._check_volume()

    def _check_canary(self) -> None:
        """Checks that the canary has waited, and that its promotion replaces only the other replica."""
        assert self._tasks_of_beta() == self._waiting_tasks
        (canary,) = self._waiting_tasks - self._stable_tasks
        self._pyswarm("service", "promote", "beta")
        promoted = self._tasks_of_beta()
        assert (len(promoted), promoted & self._waiting_tasks) == (2, {canary})

    def _tasks_of_beta(self) -> set[str]:
        return set(self._pyswarm("service", "ps", "-q", "--filter", "desired-state=running", "beta").split())

    def _check_volume(self) -> None:
        """Checks that the data is served, that its backup is restored, and that its standby takes over."""
        self._wait_until_served("before the upgrade")
        self._pyswarm("volume", "restore", "--node", "h1", self._backup, "restored")
        mount = ("--mount", "source=restored,target=/data", "--constraint", "node.hostname==h1")
        self._pyswarm("service", "create", "-q", "--name", "reader", *mount, "busybox", "sleep", "9999")
        assert self._pyswarm("service", "exec", "reader", "cat", "/data/index.html") == "backed up"
        self._write("after the upgrade")
        self._wait_for_standby()
        before = self._host()
        self._pyswarm("volume", "failover", "--force", _NAME)
        wait_until(lambda: self._host() not in ("", before), _LIMIT_S, "the task runs on the standby's host")
        self._wait_until_served("after the upgrade")

    def _pyswarm(self, *arguments: str) -> str:
        return self._lab.sh("h1", "pyswarm", *arguments).stdout

    def _write(self, text: str) -> None:
        self._pyswarm("service", "exec", _NAME, "sh", "-c", 'printf %s "$0" >/data/index.html; sync', text)

    def _host(self) -> str:
        shown = ("--filter", "desired-state=running", "--format", "{{.Node}}")
        return self._pyswarm("service", "ps", *shown, _NAME).strip()

    def _wait_until_served(self, text: str) -> None:
        trusting = ("--cacert", str(self._lab.datadir / "domain-ca.crt"), "--resolve", f"{_DOMAIN}:443:127.0.0.1")
        curl = ("curl", "-s", "-m", "5", "--noproxy", "*", *trusting, f"https://{_DOMAIN}/")
        wait_until(lambda: self._lab.sh("h2", *curl, check=False).stdout == text, _LIMIT_S, f'"{text}" is served')

    def _wait_for_standby(self) -> None:
        """Until it has all that was written before this call."""
        began_s = time.monotonic()

        def is_current() -> bool:
            waited_s = time.monotonic() - began_s
            (volume,) = json.loads(self._pyswarm("volume", "inspect", _NAME))
            age_s = volume["Pyswarm"]["Standby"].get("Age")
            return age_s is not None and age_s + 1 < waited_s

        wait_until(is_current, _LIMIT_S, "the standby gets a new copy", 1.0)
