"""Drives the lab tool, ``deploy/lab/lab``, which makes real hosts for tests and benchmarks.

Tests ask for a host's addresses and run commands on it thousands of times, so these two do not start the tool.
``test_lab.py`` checks that its verbs have the same results.
"""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import product
from pathlib import Path
from types import TracebackType
from typing import Self

from lab import names, programs
from lab.errors import LabError
from lab.probe import pings
from lab.processes import clean_environment, enter

from support.incidents import IncidentWatch, LabIncident, forget_crashes
from support.names import own

LAB = Path(__file__).resolve().parents[2] / "deploy" / "lab" / "lab"
#: The timeouts of the lab tool. They are only meant to end a hang, so they are long enough for any machine.
UP_LIMIT_S = 300.0
VERB_LIMIT_S = 180.0
#: The signals that end a process without its daemon having asked for that.
_CRASHES = {("daemon", "KILL"), *product(("manager", "gateway"), ("KILL", "TERM"))}


class LabFailure(AssertionError):
    """A command failed that had to succeed. The text contains what it printed."""


def available_engine(version: str) -> str:
    """Downloads an engine unless the checkout has it, and returns ``version``. If the download fails, it returns
    the name of the machine's own engine, except in CI, where it raises the error.
    """
    try:
        programs.chosen(programs.ENGINE, version)
    except LabError:
        if os.environ.get("CI"):
            raise
        return programs.OWN
    return version


class Lab:
    """One lab, by its prefix. As a context manager it takes the lab down on leaving, whatever happened, and has
    the lab checked for incidents after each test (``support/incidents.py``).

    >>> with Lab("e2e") as lab:
    ...     lab.up(3)
    ...     lab.sh("h1", "docker", "node", "ls")
    """

    def __init__(self, prefix: str) -> None:
        self.prefix = own(prefix)
        self._cut: set[str] = set()
        self._watch = IncidentWatch(self._names)

    def __enter__(self) -> Self:
        self._watch.begin()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            self._watch.end()
        finally:
            self.down()

    def verb(
        self, *arguments: str, check: bool = True, timeout_s: float = VERB_LIMIT_S
    ) -> subprocess.CompletedProcess[str]:
        """Runs the lab tool. With ``check``, a failure is raised with what the tool printed."""
        return _run([str(LAB), "--name", self.prefix, *arguments], check=check, timeout_s=timeout_s)

    def up(self, hosts: int, *options: str, engines_only: bool = False, disks: bool = False) -> None:
        """Makes hosts h1..hN, or completes them, and waits until engines and daemons answer. ``options`` are
        further options of ``lab up``.
        """
        flags = [flag for flag, wanted in (("--engines-only", engines_only), ("--disks", disks)) if wanted]
        self.verb("up", str(hosts), *flags, *options, timeout_s=UP_LIMIT_S)

    def down(self) -> None:
        """Removes everything of the lab."""
        self.verb("down")
        self._watch.lab_removed()

    def sh(
        self, host: str, *argv: str, check: bool = True, timeout_s: float = VERB_LIMIT_S
    ) -> subprocess.CompletedProcess[str]:
        """Runs a command on a host, with the clients' environment pointing at its API socket."""
        return _run(self._enter(host, argv), check=check, timeout_s=timeout_s, env=self._environment(host))

    def popen(self, host: str, *argv: str) -> subprocess.Popen[str]:
        """Starts a command on a host and returns at once. Its output is piped, and the caller has to end it."""
        return subprocess.Popen(
            self._enter(host, argv),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env=self._environment(host),
        )

    def docker(
        self, host: str, *argv: str, check: bool = True, timeout_s: float = VERB_LIMIT_S
    ) -> subprocess.CompletedProcess[str]:
        """Runs the docker CLI against a host's own engine, not through the daemon."""
        return _run(["docker", "-H", f"unix://{self.engine(host)}", *argv], check=check, timeout_s=timeout_s)

    def ip(self, host: str) -> str:
        """Returns a host's address."""
        return self._host(host).address

    def socket(self, host: str) -> str:
        """Returns the path of a host's API socket."""
        return str(self._host(host).api_socket)

    def engine(self, host: str) -> str:
        """Returns the path of a host's engine socket."""
        return str(self._host(host).engine_socket)

    def srv(self, host: str) -> Path:
        """Returns the directory that a host sees as /srv. Hosts share all other paths."""
        return self._host(host).srv

    def netns(self, host: str) -> str:
        """Returns the name of a host's network namespace below /run/netns; ``sw`` is the switch."""
        return (self._names.switch_netns if host == "sw" else self._host(host).netns).name

    @property
    def datadir(self) -> Path:
        """Returns the folder with all data of all hosts."""
        return self._names.datadir

    def cut(self, host: str) -> None:
        """Cuts a host off, as if its cable were pulled."""
        self._cut.add(host)
        self.verb("cut", host)

    def heal(self, host: str) -> None:
        """Connects the host again."""
        self.verb("heal", host)
        self._cut.discard(host)

    def nat(self, host: str, kind: str = "filtering") -> None:
        """Puts a host behind a masquerading router. ``ip`` is the router's address from then on."""
        self.verb("nat", host, kind)

    def off(self, *hosts: str) -> None:
        """Cuts the power of hosts at one moment. ``up`` starts them again with what was on their disks."""
        for host in hosts:
            self._watch.before_power_cut(self._host(host))
        self.verb("off", *hosts)

    def kill(self, host: str, what: str, signal: str = "KILL") -> None:
        """Signals a host's daemon, manager, gateway, engine or etcd. After KILL and TERM, it waits for the end.

        That end is no incident, and the host's earlier crashes are forgotten, so that the status never says that
        the process keeps crashing.
        """
        is_crash = (what, signal) in _CRASHES
        if is_crash:
            forget_crashes(self._host(host))
        self.verb("kill", host, what, f"-{signal}")
        if is_crash:
            self._watch.expect_kill(self._host(host), what)

    @contextmanager
    def causing_incidents(self, *hosts: str) -> Iterator[list[LabIncident]]:
        """Declares that the block makes processes of these hosts exit, or their parts fail. Yields a list, which
        has these incidents after the block. The hosts then forget their crashes.
        """
        try:
            with self._watch.declaring([self._host(host) for host in hosts]) as caused:
                yield caused
        finally:
            for host in hosts:
                forget_crashes(self._host(host))

    def take_incidents(self) -> list[LabIncident]:
        """Returns the undeclared incidents since the last call, which then fail no test."""
        return self._watch.take()

    def start(self, host: str, what: str) -> None:
        """Starts a host's daemon or engine, and waits until it answers."""
        self.verb("start", host, what)

    def mend(self, hosts: list[str]) -> None:
        """Connects hosts that were cut off, and starts engines and daemons that do not answer."""
        for host in hosts:
            if host in self._cut:
                self.heal(host)
            for what, socket in (("engine", self.engine(host)), ("daemon", self.socket(host))):
                if not pings(Path(socket)):
                    self.start(host, what)

    @property
    def _names(self) -> names.Lab:
        return names.lab_of(self.prefix)

    def _host(self, host: str) -> names.LabHost:
        return self._names.host(int(host.removeprefix("h")))

    def _enter(self, host: str, argv: tuple[str, ...]) -> list[str]:
        return [*enter(self._host(host)), *argv]

    def _environment(self, host: str) -> dict[str, str]:
        url = f"unix://{self.socket(host)}"
        return {**clean_environment(), "DOCKER_HOST": url, "PYSWARM_HOST": url}


def _run(
    argv: list[str], *, check: bool, timeout_s: float, env: dict[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    done = subprocess.run(
        argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout_s, check=False, env=env
    )
    if check and done.returncode != 0:
        raise LabFailure(f"{' '.join(argv)}: exit code {done.returncode}\n{done.stdout}{done.stderr}")
    return done
