"""Moves a project in from Docker Compose and out again, and runs the probe at each stage."""

import subprocess
from typing import NamedTuple

from support.before_after.comparison import Difference, differences
from support.before_after.probe import Observation, Probe
from support.compose_server import SERVER, ComposeServer

_QUESTION = "Are you sure you want to continue?"


class RoundTrip(NamedTuple):
    """The plan of the move, the observations under Docker Compose, and the differences at the later stages."""

    plan: str
    before: Observation
    moved_in: list[Difference]
    moved_out: list[Difference]

    @property
    def unlisted(self) -> list[str]:
        """A line for each difference that the plan has not announced."""
        stages = {"after moving in": self.moved_in, "after moving out": self.moved_out}
        return [f"{stage}: {found}" for stage in stages for found in stages[stage] if not found.listed_as]


def round_trip(server: ComposeServer, *options: str) -> RoundTrip:
    """Takes a project that Docker Compose runs through ``up --move-in`` with these options, and back."""
    services = server.docker_compose("config", "--services").split()
    probe = Probe(server.lab, server.cluster.hosts, SERVER, server.name, services)
    before = probe.observe()

    plan = _confirmed_plan(server.compose("up", "--move-in", "--pull", "never", *options, answer="y"))
    moved_in = differences(before, probe.observe(), plan, probe.source_of, has_moved_out=False)

    server.succeeds("down")
    server.docker_up("--no-build")
    moved_out = differences(before, probe.observe(), plan, probe.source_of, has_moved_out=True)
    return RoundTrip(plan, before, moved_in, moved_out)


def _confirmed_plan(done: subprocess.CompletedProcess[str]) -> str:
    """Returns what the move has printed before its question. Later lines come too late for the user."""
    assert done.returncode == 0, done.stdout
    plan, question, _ = done.stdout.partition(_QUESTION)
    assert question, done.stdout
    return plan
