"""When the dialogs of a restart and a rollback warn that the service goes down."""

from typing import Any

import pytest

from pyswarm.cli.dashboard.downtime import downtime_warnings

ONLY_TASK = "db may be down until a new task is ready, as it has only one task."
DATABASE = {"Type": "volume", "Source": "data", "Target": "/var/lib/mysql"}
UPLOADS = {"Type": "volume", "Source": "data", "Target": "/uploads"}
HOST_PORT = {"Ports": [{"TargetPort": 80, "PublishedPort": 80, "PublishMode": "host"}]}


def spec(*mounts: Any, replicas: int = 1, image: str = "db:2", order: str = "start-first", **fields: Any) -> Any:
    config = {"Parallelism": 1, "Order": order}
    return {
        "Name": "db",
        "Mode": {"Replicated": {"Replicas": replicas}},
        "TaskTemplate": {"ContainerSpec": {"Image": image, "Mounts": list(mounts)}},
        "UpdateConfig": config,
        "RollbackConfig": config,
        **fields,
    }


def warnings(present: Any, *, of_tasks: Any = None, **fields: Any) -> dict[str, str]:
    """All replicas run, with the spec ``of_tasks`` if that is given."""
    running = {"DesiredState": "running", "Status": {"State": "running"}}
    slots = range(1, present["Mode"]["Replicated"]["Replicas"] + 1)
    tasks: Any = [{**running, "Slot": slot, "Spec": (of_tasks or present)["TaskTemplate"]} for slot in slots]
    service: Any = {"Spec": present, **fields}
    return downtime_warnings(service, tasks)


@pytest.mark.parametrize(
    ("present", "expected"),
    [
        (spec(UPLOADS), ""),
        (spec(order="stop-first"), ONLY_TASK),
        (spec(order="stop-first", replicas=2), ""),
        (spec(DATABASE), ONLY_TASK),
        (spec(EndpointSpec=HOST_PORT), ONLY_TASK),
        (
            spec(replicas=2, UpdateConfig={"Parallelism": 0}),
            "db may be down until a new task is ready, as all its tasks are replaced at once.",
        ),
    ],
)
def test_a_restart_warns_if_no_task_keeps_running(present: Any, expected: str) -> None:
    assert warnings(present)["Restart"] == expected


def test_a_database_in_its_images_volume_stops_first_too() -> None:
    assert warnings(spec(), of_tasks=spec(DATABASE))["Restart"] == ONLY_TASK


@pytest.mark.parametrize(
    ("previous", "expected"),
    [
        (spec(DATABASE, image="db:1"), ONLY_TASK),
        (spec(DATABASE, Labels={"tier": "back"}), ""),
        (spec(DATABASE, replicas=0), "The previous spec has no replicas, so db will be down."),
    ],
)
def test_a_rollback_warns_if_it_stops_the_only_task(previous: Any, expected: str) -> None:
    assert warnings(spec(DATABASE), PreviousSpec=previous)["Rollback"] == expected


def test_a_rollback_of_canaries_leaves_the_stable_replicas_running() -> None:
    present, stable = spec(replicas=2), spec(replicas=2, image="db:1", RollbackConfig={"Parallelism": 0})
    assert warnings(present, PreviousSpec=stable)["Rollback"]
    assert not warnings(present, PreviousSpec=stable, Pyswarm={"Canaries": {"Slots": ["1"]}})["Rollback"]
