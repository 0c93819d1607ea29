"""A check or a service that raises fails neither the status, nor ``service why``, nor the metrics."""

from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from prometheus_client import CollectorRegistry
from support.planted_bugs import CURSED, Bug, failing
from support.simulated.world import World, simulated_swarm
from support.status_world import titles

from pyswarm.common.runtime.failures import FailureRecord
from pyswarm.common.types import User
from pyswarm.common.types.status import ServiceCount, Severity, SwarmStatus
from pyswarm.manager.consensus.state.metrics import StoreMetrics
from pyswarm.manager.volume_data.backups.scheduling.metrics import BackupMetrics

pytestmark = pytest.mark.usefixtures("failures")

STATUS = "monitoring.status"


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    """The service ``app_good`` runs, and no node fits the services ``app_cursed`` and ``app_waiting``."""
    with simulated_swarm(tmp_path, 1, mock.Mock(), workers=1) as made:
        for name, constraint in ((CURSED, "=="), ("waiting", "=="), ("good", "!=")):
            options = ["--name", f"app_{name}", "--constraint", f"node.hostname{constraint}nowhere"]
            assert made.pyswarm("service", "create", "-d", "--no-resolve-image", *options, "db").is_ok
        made.wait(60)
        yield made


def status(world: World, user: User | None = None) -> SwarmStatus:
    world.wait(2)
    return world.run(world.status.current(user))


@pytest.mark.parametrize("target", ["collector.examine", "report.service_problem"])
def test_a_service_that_cannot_be_examined_is_an_error_at_once(
    world: World, failures: FailureRecord, monkeypatch: pytest.MonkeyPatch, target: str
) -> None:
    before, bug = status(world), Bug(monkeypatch, f"{STATUS}.{target}")
    found = status(world)
    problems = {problem.name: problem for problem in found.problems}
    assert problems.keys() == {f"app_{CURSED}", "app_waiting"}
    unknown = problems[f"app_{CURSED}"]
    assert unknown.title.startswith(f"The health of service app_{CURSED} is unknown: ZeroDivisionError in ")
    assert (unknown.severity, unknown.detail) == (Severity.ERROR, "planted")
    assert found.summary.services == ServiceCount(healthy=1, total=3)
    assert "manager.checks fails for it on m1" in world.pyswarm("service", "why", f"app_{CURSED}").output
    bug.is_active = False
    assert titles(status(world)) == titles(before)
    assert not failures.failing()


@pytest.mark.parametrize(
    ("target", "check"),
    [
        ("report.drill_problems", "drills"),
        ("nodes.node_warnings", "nodes"),
        ("report.open_ports", "open-ports"),
        ("collector.why_task", "placements"),
        ("host_losses.plan_losses", "host-losses"),
    ],
)
def test_a_check_that_raises_is_an_error_beside_the_other_problems(
    world: World, monkeypatch: pytest.MonkeyPatch, target: str, check: str
) -> None:
    before = {problem.id for problem in status(world).problems}
    Bug(monkeypatch, f"{STATUS}.{target}", marker="")
    assert {problem.id for problem in status(world).problems} == {*before, f"swarm/check/{check}"}


def test_a_limited_user_learns_that_a_check_has_failed_but_not_its_error(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    ann = User(name="ann", stacks=("blog",))
    assert status(world, ann).healthy
    Bug(monkeypatch, f"{STATUS}.report.drill_problems", marker="")
    found = status(world, ann)
    assert not found.healthy
    assert [(problem.title, problem.detail) for problem in found.problems] == [
        ("The check of drills has failed", "")
    ]


def test_service_why_shows_its_own_error(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    Bug(monkeypatch, "control.why.why_slot")
    assert (
        "manager.why fails for it on m1 (ZeroDivisionError"
        in world.pyswarm("service", "why", f"app_{CURSED}").output
    )
    assert "nowhere" in world.pyswarm("service", "why", "app_waiting").output


def test_a_collector_that_raises_costs_only_its_own_metrics(
    world: World, failures: FailureRecord, monkeypatch: pytest.MonkeyPatch
) -> None:
    collectors = CollectorRegistry()
    BackupMetrics(world.store, world.loop, collectors)
    StoreMetrics(world.store, collectors)
    Bug(monkeypatch, "volume_data.backups.scheduling.metrics.backup_metrics", marker="")
    assert list(collectors.collect())
    assert failing(failures) == {("metrics.BackupMetrics",)}
