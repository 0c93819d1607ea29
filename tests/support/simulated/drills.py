"""Lets the simulated hosts answer drills with the reports that a test sets."""

from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

from pyswarm.common.types.drill_order import CopyReport, DrillCopyState, DrillLevel, DrillOrder, DrillReport
from pyswarm.proto import jobs as actions
from support.simulated.jobs import Job


class DrillHosts:
    """Takes the drills of all simulated hosts. A drill passes, unless ``report`` says otherwise."""

    def __init__(self) -> None:
        #: The host's name and the order of each drill that has ended.
        self.orders: list[tuple[str, DrillOrder]] = []
        self.report: DrillReport | None = None
        self.duration_s = 0.0

    def run(self, host: str, order: DrillOrder) -> DrillReport:
        self.orders.append((host, order))
        copies = []
        for service in order.services:
            state = DrillCopyState.CHECKED if service.check else DrillCopyState.HEALTHY
            state = DrillCopyState.COMPLETED if service.is_job else state
            copies.append(CopyReport(name=service.name, state=state, has_health_check=True, healthy_after_s=9))
        level = DrillLevel.CHECKED if any(service.check for service in order.services) else DrillLevel.STARTED
        return self.report or DrillReport(level=level, services=tuple(copies))


@contextmanager
def drill_hosts() -> Iterator[DrillHosts]:
    """Lets the simulated hosts run drills within the block."""
    hosts, other_duration_s = DrillHosts(), Job.duration_s

    def drill_run(job: Job, order: DrillOrder) -> DrillReport:
        return hosts.run(job._host.name, order)

    def duration_s(job: Job) -> float:
        return hosts.duration_s if job._order.action == actions.RUN_DRILL.name else other_duration_s(job)

    with (
        mock.patch.object(Job, "drill_run", drill_run, create=True),
        mock.patch.object(Job, "duration_s", duration_s),
    ):
        yield hosts
