"""Which starting tasks the leader opens to their peers."""

import pytest
from msgspec.structs import replace

from pyswarm.common.causes import TaskCause
from pyswarm.common.docker.labels import PROJECT_LABEL, REACH_STARTING_LABEL
from pyswarm.common.types import (
    ContainerSpec,
    NetworkAttachmentConfig,
    Node,
    Service,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    UpdateStatus,
)
from pyswarm.manager.cluster.overlaymap.starting_peers import is_open_to_peers
from pyswarm.manager.monitoring.status.failures import explain_unready

PRESENT, EARLIER = (TaskSpec(container_spec=ContainerSpec(image=image)) for image in ("etcd:2", "etcd:1"))
STARTING = Task(id="t", spec=PRESENT, desired_state=TaskState.RUNNING, status=TaskStatus(state=TaskState.STARTING))
NODE = Node(id="n")
OF_PROJECT = Service(id="s", spec=ServiceSpec(labels={PROJECT_LABEL: "shop"}, task_template=PRESENT))


@pytest.mark.parametrize(
    ("labels", "is_open"),
    [
        ({}, False),
        ({REACH_STARTING_LABEL: "true"}, True),
        ({PROJECT_LABEL: "shop"}, True),
        ({PROJECT_LABEL: "shop", REACH_STARTING_LABEL: "false"}, False),
    ],
)
def test_a_project_has_the_rule_and_the_label_decides_otherwise(labels: dict[str, str], is_open: bool) -> None:
    service = replace(OF_PROJECT, spec=replace(OF_PROJECT.spec, labels=labels))
    assert is_open_to_peers(STARTING, service, NODE) is is_open


@pytest.mark.parametrize(
    "task",
    [
        replace(STARTING, desired_state=TaskState.SHUTDOWN),
        replace(STARTING, status=TaskStatus(state=TaskState.STARTING, is_out_of_service=True)),
        replace(STARTING, status=TaskStatus(state=TaskState.RUNNING, is_out_of_service=True)),
        replace(STARTING, status=TaskStatus(state=TaskState.PREPARING)),
        replace(STARTING, status=STARTING.status.with_message("paused", TaskCause.PAUSED)),
    ],
)
def test_only_a_starting_task_is_open(task: Task) -> None:
    assert not is_open_to_peers(task, OF_PROJECT, NODE)


@pytest.mark.parametrize(
    ("state", "open_specs"),
    [
        ("updating", [PRESENT, EARLIER]),
        ("paused", [EARLIER]),
        ("rollback_started", [PRESENT]),
        ("rollback_paused", []),
    ],
)
def test_the_tasks_of_a_failed_release_stay_closed(state: str, open_specs: list[TaskSpec]) -> None:
    service = replace(OF_PROJECT, update_status=UpdateStatus(state=state))
    found = [spec for spec in (PRESENT, EARLIER) if is_open_to_peers(replace(STARTING, spec=spec), service, NODE)]
    assert found == open_specs


@pytest.mark.parametrize(("state", "open_build"), [("paused", "earlier"), ("rollback_started", "present")])
def test_a_failed_build_under_the_same_spec_stays_closed(state: str, open_build: str) -> None:
    spec = replace(OF_PROJECT.spec, pyswarm=replace(OF_PROJECT.spec.pyswarm, image_key="present"))
    service = replace(OF_PROJECT, spec=spec, update_status=UpdateStatus(state=state))
    tasks = [replace(STARTING, image_key=build) for build in ("present", "earlier")]
    assert [task.image_key for task in tasks if is_open_to_peers(task, service, NODE)] == [open_build]


@pytest.mark.parametrize(("labels", "is_named"), [({}, True), ({PROJECT_LABEL: "shop"}, False)])
def test_the_advice_for_a_task_that_stays_unhealthy_names_the_label(
    labels: dict[str, str], is_named: bool
) -> None:
    template = replace(PRESENT, networks=(NetworkAttachmentConfig(target="n1"),))
    service = Service(id="s", spec=ServiceSpec(labels=labels, task_template=template))
    assert (REACH_STARTING_LABEL in explain_unready(service, STARTING, "h1").remedy) is is_named
