"""Which build of an image counts, and which tasks have to be replaced for it."""

import pytest
from msgspec.structs import replace

from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import (
    EPOCH,
    ImageCopy,
    Service,
    ServiceSpec,
    Task,
    TaskState,
    TaskStatus,
    UpdateStatus,
    timestamp,
)
from pyswarm.common.types.service import ServiceExtras
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.tasks.images.choice import in_order, is_newer_than_tasks, is_outdated
from pyswarm.manager.tasks.orchestrator.details import changes_of
from pyswarm.manager.tasks.orchestrator.dirty import is_clean
from pyswarm.manager.tasks.orchestrator.transitions import Trigger, after_change
from pyswarm.manager.tasks.orchestrator.trial import is_on_trial

MANAGERS = {"m1", "m2", "m3"}


def built(host: str, key: str, at_s: float) -> ImageCopy:
    return ImageCopy(node_id=host, hostname=host, key=key, changed_s=at_s)


def brought(host: str, key: str, at_s: float) -> ImageCopy:
    return replace(built(host, key, at_s), from_swarm=True)


@pytest.mark.parametrize(
    ("copies", "taken"),
    [
        pytest.param([built("m1", "new", 9), brought("m2", "runs", 5)], "new", id="built here"),
        pytest.param([built("m2", "runs", 5), built("m3", "new", 9)], "new", id="built on another manager"),
        pytest.param([built("m1", "old", 1), brought("m2", "runs", 5)], "old", id="older release loaded here"),
        pytest.param([built("m1", "old", 1), built("w1", "runs", 5)], "old", id="a worker cannot object"),
        pytest.param([built("m1", "old", 1), built("m2", "runs", 5)], "runs", id="left over here"),
        pytest.param([brought("m1", "runs", 5), built("m3", "old", 1)], "runs", id="its builder is down"),
        pytest.param([brought("m1", "new", 9)], "runs", id="left by an update that was rolled back"),
        pytest.param([brought("m1", "new", 9), built("w1", "new", 9)], "new", id="pushed from a worker"),
    ],
)
def test_a_deploy_on_m1_takes_a_new_build_and_no_leftover(copies: list[ImageCopy], taken: str) -> None:
    ordered = in_order(copies, MANAGERS, "m1")
    assert ("runs" if is_outdated(ordered, "runs", MANAGERS, "m1") else ordered[0].key) == taken


def test_without_a_key_only_an_image_that_is_younger_than_a_task_is_a_new_build() -> None:
    tasks = [Task(id="t", status=TaskStatus(state=TaskState.RUNNING, running_since=timestamp(5)))]
    assert is_newer_than_tasks([built("m1", "a", 9), brought("w1", "b", 1)], tasks)
    assert not is_newer_than_tasks([built("m1", "a", 9), built("w1", "a", 4)], tasks), "pulled at two times"
    assert not is_newer_than_tasks([built("m1", "a", 9)], [])


def spec_with(key: str, *, rebuilt: bool = False) -> ServiceSpec:
    return ServiceSpec(pyswarm=ServiceExtras(image_key=key, image_rebuilt=rebuilt))


@pytest.mark.parametrize(
    ("spec", "task_key", "stays"),
    [
        (spec_with("a"), "a", True),
        (spec_with("b", rebuilt=True), "b", True),
        (spec_with("b", rebuilt=True), "a", False),
        pytest.param(spec_with("a"), "b", False, id="rollback"),
        pytest.param(spec_with("a"), "", True, id="task of release 0.2"),
        pytest.param(spec_with("b", rebuilt=True), "", False, id="task of release 0.2 after a new build"),
        (spec_with(""), "a", True),
    ],
)
def test_a_task_is_replaced_if_it_has_another_build(spec: ServiceSpec, task_key: str, stays: bool) -> None:
    service, task = Service(id="s", spec=spec), Task(id="t", image_key=task_key)
    assert is_clean(versions_of(service).newest, task, None) == stays
    assert changes_of(task, versions_of(service).newest).startswith("another build of image") != stays


def test_a_new_build_is_on_trial_until_a_task_has_run_it() -> None:
    service = Service(id="s", spec=spec_with("b", rebuilt=True), previous_spec=spec_with("a"))
    assert is_on_trial(service, [], lambda _: None, timestamp(100))


@pytest.mark.parametrize(("state", "goes_back_to"), [("updating", "b"), ("paused", "a")])
def test_a_rollback_skips_only_a_build_that_has_failed(state: str, goes_back_to: str) -> None:
    status = UpdateStatus(state=state)
    service = Service(
        id="s", spec=spec_with("b", rebuilt=True), previous_spec=spec_with("a"), update_status=status
    )
    tx = Transaction(LiveView(), EPOCH, lambda _format: True)
    previous = after_change(tx, service, spec_with("c", rebuilt=True), Trigger.UPDATE).previous_spec
    assert previous is not None
    assert previous.pyswarm.image_key == goes_back_to
