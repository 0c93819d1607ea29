"""A swarm whose daemons, managers and gateways run under the fault injector."""

import os
import shlex
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import msgspec
import pytest
from injection.protocol import FaultPlan, HostFiles, InjectedBug, ProcessExit, ProcessReport, replace_file
from support.cluster import Cluster
from support.env import require_binary, require_root, wait_until
from support.lab import Lab

#: The names of the processes, by the names of their pid files.
_PROCESS_OF = {"pyswarmd": "daemon", "manager": "manager", "gateway": "gateway"}
_REPORTS = msgspec.json.Decoder(ProcessReport)


class InjectedSwarm(Cluster):
    """A cluster whose processes follow plans of faults.

    >>> with injected_hosts("bug", hosts=2, managers=1) as swarm:
    ...     swarm.form()
    ...     with swarm.planted(InjectedBug("pyswarm.overlay.mesh.plan:plan"), "h2"):
    ...         ...
    """

    def __init__(self, lab: Lab, hosts: int, managers: int, directory: Path) -> None:
        super().__init__(lab, hosts, managers)
        self.files = {host: HostFiles(directory, host) for host in self.hosts}
        self._plans: dict[str, FaultPlan] = {}
        for files in self.files.values():
            files.directory.mkdir()
        self.follow({})

    def follow(self, plans: Mapping[str, FaultPlan]) -> None:
        """Gives each host its plan, and ends the faults of the other hosts. The processes follow within 0.2 s."""
        for host in self.hosts:
            self._set_plan(host, plans.get(host, FaultPlan()))

    @contextmanager
    def planted(self, bug: InjectedBug, *hosts: str) -> Iterator[None]:
        """Plants a bug on these hosts for the duration of the block, beside their other bugs. The test has to
        declare the incidents that the bug causes.
        """
        for host in hosts:
            self._set_plan(host, FaultPlan(bugs=(*self._plans[host].bugs, bug)))
            self.reports(host)
        try:
            yield
        finally:
            for host in hosts:
                others = tuple(other for other in self._plans[host].bugs if other != bug)
                self._set_plan(host, FaultPlan(bugs=others))

    def reports(self, host: str) -> dict[str, ProcessReport]:
        """Returns a new report of each process that runs on a host. Fails if a process does not answer."""
        self._set_plan(host, self._plans[host])

        def answers() -> dict[str, ProcessReport]:
            pids = {_PROCESS_OF[name]: pid for name, pid in self.processes(host).items() if name in _PROCESS_OF}
            files = {process: self.files[host].report(process) for process in pids}
            if not all(file.exists() for file in files.values()):
                return {}
            found = {name: _REPORTS.decode(file.read_bytes()) for name, file in files.items()}
            number = self._plans[host].number
            return (
                found if all((r.pid, r.plan_number) == (pids[name], number) for name, r in found.items()) else {}
            )

        return wait_until(answers, 30, f"the event loop of each process on {host} answers", interval_s=0.1)

    def exits(self, host: str) -> list[ProcessExit]:
        """Returns the ends by an exception of all processes that a host has had."""
        return msgspec.json.Decoder(ProcessExit).decode_lines(self.files[host].exits.read_bytes())

    def faults(self) -> Counter[tuple[str, str]]:
        """Returns how many faults were injected on all hosts, by process and kind."""
        lines = [line for files in self.files.values() for line in files.faults.read_text().splitlines()]
        return Counter((process, kind) for _, process, kind, *_ in map(str.split, lines))

    def _set_plan(self, host: str, plan: FaultPlan) -> None:
        number = self._plans.get(host, FaultPlan()).number + 1
        self._plans[host] = msgspec.structs.replace(plan, number=number)
        replace_file(self.files[host].plan, self._plans[host])


@contextmanager
def injected_hosts(
    prefix: str, hosts: int, managers: int, *options: str, disks: bool = False
) -> Iterator[InjectedSwarm]:
    """Makes a lab whose processes run under the injector, at first without faults. They are in no swarm yet.
    ``options`` are options of ``lab up``.
    """
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft")
    with tempfile.TemporaryDirectory() as directory, pytest.MonkeyPatch.context() as patch, Lab(prefix) as lab:
        launch = (sys.executable, "-P", str(Path(__file__).with_name("launch.py")), directory, "pyswarm.daemon")
        patch.setenv("PYSWARM_LAB_DAEMON", shlex.join((*launch, "--config", os.devnull)))
        swarm = InjectedSwarm(lab, hosts, managers, Path(directory))
        lab.down()
        lab.up(hosts, *options, disks=disks)
        yield swarm
