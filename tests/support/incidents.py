"""Finds the exits of a lab's daemons, managers and gateways, and the unexpected errors of their parts.

pyswarm starts a process or a loop again after it has failed, so a test would often pass in spite of the bug. The
fixture ``_no_lab_has_incidents`` in ``tests/conftest.py`` therefore fails a test after an incident that the test
has not declared with ``Lab.kill`` or ``Lab.causing_incidents``.
"""

import json
import signal
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, ClassVar, NamedTuple

from lab import names
from lab.processes import recorded_pid
from lab.state import known_hosts

from pyswarm.common.runtime.failures import LOG_EVENT
from pyswarm.common.runtime.parent_pipe import EXIT_NOT_NOW
from pyswarm.common.runtime.process_end import KILLED, read_reason, reason_file
from pyswarm.daemon.children import ENDED_EVENT, FATAL_EVENT
from pyswarm.daemon.failures import CRASHED_EVENT, crash_file

#: The exit codes of a child after SIGKILL, and after SIGTERM with and without its handler.
_CODES_AFTER_A_SIGNAL = (-signal.SIGKILL, 0, -signal.SIGTERM)


class LabIncident(NamedTuple):
    """The failure of a process's ``part``, or the exit of the process if ``part`` is empty."""

    host: str
    process: str
    text: str
    part: str = ""
    #: Whether the process has ended as it does after ``Lab.kill``.
    is_signalled: bool = False

    def __str__(self) -> str:
        what = f"the part {self.part} of the {self.process} failed" if self.part else f"the {self.process} exited"
        return f"{self.host}: {what}: {self.text}"


def incident_in(host: str, said: dict[str, Any]) -> LabIncident | None:
    """Returns the incident that a line of a daemon's log reports, if it reports an incident."""
    event = said["event"]
    if event == LOG_EVENT:
        return LabIncident(host, said["component"], said.get("exception") or said["reason"], said["part"])
    if event == CRASHED_EVENT:
        return LabIncident(host, "daemon", said["reason"], is_signalled=said["reason"] == KILLED)
    if event == FATAL_EVENT:
        return LabIncident(host, said["child"], said["reason"])
    if event == ENDED_EVENT and (code := said["exit_code"]) != EXIT_NOT_NOW:
        text = f"exit code {code}: {said.get('reason', '')}"
        return LabIncident(host, said["child"], text, is_signalled=code in _CODES_AFTER_A_SIGNAL)
    return None


class IncidentWatch:
    """Follows the logs of one lab's daemons, and collects the incidents that were not expected."""

    #: The watches of this process whose labs are in use, or have ended since the last test.
    active: ClassVar[list["IncidentWatch"]] = []

    def __init__(self, lab: names.Lab) -> None:
        self._lab = lab
        self._has_ended = False
        self._read_bytes = Counter[str]()
        self._expected_kills = Counter[tuple[str, str]]()
        #: The hosts whose daemon was found dead. Their next daemon reports the same exit again.
        self._found_dead: set[str] = set()
        self._found: list[LabIncident] = []
        #: The list that gets a host's incidents while a test declares them.
        self._declared: dict[str, list[LabIncident]] = {}

    def begin(self) -> None:
        """Has the lab checked after each test."""
        self.active.append(self)

    def end(self) -> None:
        """Reads the logs for the last time. Call it before the lab is taken down."""
        self._read_all()
        self._has_ended = True

    def lab_removed(self) -> None:
        """Notes that the logs are gone, so that those of a new lab with the same name are read from the start."""
        self._read_bytes.clear()
        self._expected_kills.clear()
        self._found_dead.clear()

    def expect_kill(self, host: names.LabHost, process: str) -> None:
        """Expects one exit of the process by a signal."""
        self._expected_kills[host.name, process] += 1

    def before_power_cut(self, host: names.LabHost) -> None:
        """Reads what the host's run directory tells, as the power cut removes the directory."""
        self._read(host)
        self._found_dead.discard(host.name)

    @contextmanager
    def declaring(self, hosts: Sequence[names.LabHost]) -> Iterator[list[LabIncident]]:
        """Yields a list that gets the hosts' incidents during the block, so that ``take`` does not return them."""
        self._read_all()
        declared: list[LabIncident] = []
        outer, self._declared = self._declared, self._declared | {host.name: declared for host in hosts}
        try:
            yield declared
        finally:
            self._read_all()
            self._declared = outer

    def take(self) -> list[LabIncident]:
        """Returns the unexpected incidents of all hosts since the last call."""
        if not self._has_ended:
            self._read_all()
        found, self._found = self._found, []
        return found

    @classmethod
    def take_from_all_labs(cls) -> list[str]:
        """Returns a text for each new unexpected incident of all active labs."""
        found = [f"lab {watch._lab.prefix}, {incident}" for watch in cls.active for incident in watch.take()]
        cls.active[:] = [watch for watch in cls.active if not watch._has_ended]
        return found

    def _read(self, host: names.LabHost) -> None:
        """Collects the host's new incidents, except for the expected kills."""
        for incident in (*self._logged(host), *self._dead_daemon(host)):
            key = (host.name, incident.process)
            if incident.is_signalled and self._expected_kills[key]:
                self._expected_kills[key] -= 1
            else:
                self._declared.get(host.name, self._found).append(incident)

    def _read_all(self) -> None:
        for host in known_hosts(self._lab):
            self._read(host)

    def _logged(self, host: names.LabHost) -> list[LabIncident]:
        found = []
        for line in self._new_lines(host):
            try:
                incident = incident_in(host.name, json.loads(line))
            except (ValueError, KeyError, TypeError):  # Libraries write lines of their own.
                continue
            if incident and (incident.process, incident.part) == ("daemon", "") and host.name in self._found_dead:
                self._found_dead.remove(host.name)
            elif incident:
                found.append(incident)
        return found

    def _new_lines(self, host: names.LabHost) -> list[bytes]:
        text = b""
        with suppress(FileNotFoundError), host.log("pyswarmd").open("rb") as log:
            log.seek(self._read_bytes[host.name])
            text = log.read()
        whole_lines = text[: text.rfind(b"\n") + 1]
        self._read_bytes[host.name] += len(whole_lines)
        return whole_lines.splitlines()

    def _dead_daemon(self, host: names.LabHost) -> list[LabIncident]:
        """Returns the exit of a daemon that nothing has started again, which no log mentions."""
        file = reason_file(host.run_dir, "daemon")
        if host.name in self._found_dead or recorded_pid(host, "pyswarmd") or not file.exists():
            return []
        self._found_dead.add(host.name)
        text = "\n".join(read_reason(file)).strip()
        return [LabIncident(host.name, "daemon", text or KILLED, is_signalled=not text)]


def forget_crashes(host: names.LabHost) -> None:
    """Removes the host's record of crashes, so that they do not add up to a warning in the status."""
    crash_file(host.run_dir).unlink(missing_ok=True)
