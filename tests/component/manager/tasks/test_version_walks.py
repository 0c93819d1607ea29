"""Random releases, rollbacks and faults of a stack in virtual time, judged by ``support/version_walks/rules.py``.

A failure prints all commands with the end of their output, and marks each violation with ``!!!``.
"""

import random
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec import inspect
from msgspec.structs import replace
from support.every_option import Json, changed_fields, declared_fields
from support.version_walks.clients import DOCKER, PROJECT, WAYS, Release
from support.version_walks.fields import COMMON, changed
from support.version_walks.walk import WEB, VersionWalk, version_walk

from pyswarm.common.types import ServiceSpec, Task
from pyswarm.common.types.deployment import DeploymentState
from pyswarm.common.types.service import CANARY_LABEL
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.resources.volume_records.writers import writers_of
from pyswarm.manager.tasks.deployments.health import state_of
from pyswarm.manager.tasks.deployments.history import history_of
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_halted
from pyswarm.manager.tasks.orchestrator.transitions import Trigger, after_change

FIRST = Release(number=1, changes=(), replicas=4, canaries=1, has_seed=False)
_MOUNTS = "TaskTemplate/ContainerSpec/Mounts"
STEPS = 8
#: No update changes a service's name or mode. The walk has steps for the replicas and for restarts.
NOT_IN_TABLE = ("Name", "Mode", "TaskTemplate.ForceUpdate")


@pytest.mark.seeds(quick=3, new_for_s=180)
def test_versions_keep_their_rules(tmp_path: Path, seed: int) -> None:
    with version_walk(tmp_path, seed) as walk:
        walk.begin()
        walk.run(STEPS)
    assert not walk.violations, "\n".join(walk.log)


def test_the_table_changes_every_field_of_a_service(tmp_path: Path) -> None:
    with version_walk(tmp_path, WAYS.index(DOCKER)) as walk:
        walk.begin(Release(number=1, changes=(), replicas=1, canaries=0, has_seed=False))
        idle = {"Mode/Replicated/Replicas": 0, "EndpointSpec/Ports": []}
        first = changed(walk.clients.get(f"/services/{WEB}")["Spec"], idle)
        covered, refusals = set(), {}
        for name, change in walk.clients.changes.items():
            result = walk.clients.update(f"/services/{WEB}", {}, whole=changed(first, change.spec))
            if not result.is_ok:
                refusals[name] = result.output
            covered |= {path for path, _ in changed_fields(walk.stored_spec())}
    assert not refusals, str(refusals)
    declared = declared_fields(inspect.type_info(ServiceSpec))
    missing = [path for path in declared if path not in covered and not path.startswith(NOT_IN_TABLE)]
    assert not missing, f"give {missing} a change in tests/support/version_walks/fields.py"


def _running(walk: VersionWalk) -> list[Task]:
    """Returns the tasks of ``web`` that run and are meant to, in the order of their slots."""
    view = walk.world.store.view
    tasks = view.tasks.by_service(view.services.find(WEB).id)
    return sorted((task for task in tasks if task.is_wanted and task.is_serving), key=lambda task: task.slot)


def _update(walk: VersionWalk, values: Json) -> None:
    result = walk.clients.update(f"/services/{WEB}", values)
    assert result.is_ok, result.output
    walk.world.wait(60)


def _crash(walk: VersionWalk, task: Task) -> None:
    del walk.world.host(task.node_id).containers[task.id]
    walk.world.wait(60)


@pytest.fixture
def walk(tmp_path: Path) -> Iterator[VersionWalk]:
    """A project whose service ``web`` has four replicas on four hosts, and gives new versions to one canary."""
    with version_walk(tmp_path, WAYS.index(PROJECT)) as made:
        made.begin(FIRST)
        yield made


def test_a_stable_replica_does_not_wait_for_the_volume_of_its_canary(walk: VersionWalk) -> None:
    scratch = {"Type": "tmpfs", "Target": "/tmp"}
    _update(walk, {_MOUNTS: [scratch], f"Labels/{CANARY_LABEL}": "0"})
    shared = {"Type": "volume", "Source": "app_files", "Target": "/files"}
    _update(walk, {_MOUNTS: [scratch, shared], "Pyswarm/PlacedWith": ["app_new"], f"Labels/{CANARY_LABEL}": "1"})
    before = _running(walk)
    _crash(walk, before[-1])
    assert len(_running(walk)) == len(before)


def test_a_further_update_keeps_the_ports_that_most_replicas_have(walk: VersionWalk) -> None:
    walk.world.run(walk.world.lose(walk.world.host(_running(walk)[0].node_id)))
    walk.world.wait(60)
    _update(walk, {**COMMON["host port"].spec, f"Labels/{CANARY_LABEL}": "0"})
    _update(walk, {**COMMON["image"].spec, f"Labels/{CANARY_LABEL}": "1"})
    assert [task.ports[0].publish_mode for task in _running(walk)].count("host") == 3


def test_a_scale_down_that_removes_a_lost_canary_chooses_another(walk: VersionWalk) -> None:
    _update(walk, {**COMMON["one per node"].spec, f"Labels/{CANARY_LABEL}": "0"})
    _update(walk, {**COMMON["image"].spec, f"Labels/{CANARY_LABEL}": "1"})
    walk.world.run(walk.world.lose(walk.world.host(_running(walk)[0].node_id)))
    walk.world.wait(60)
    _update(walk, {"Mode/Replicated/Replicas": 3})
    assert sorted(task.spec.container_spec.image for task in _running(walk)) == ["web:1", "web:1", "web:2"]


def test_a_rollback_that_changes_only_labels_ends_a_pause(walk: VersionWalk) -> None:
    _update(walk, COMMON["image"].spec)
    _crash(walk, _running(walk)[0])
    assert walk.clients.get(f"/services/{WEB}")["UpdateStatus"]["State"] == "paused"
    store = walk.world.store
    service = store.view.services.find(WEB)
    relabelled = replace(service.spec, labels={**service.spec.labels, "team": "shop"})
    states = {}

    def plan(tx: Transaction) -> None:
        for trigger in (Trigger.UPDATE, Trigger.DEPLOYMENT_ROLLBACK):
            states[trigger] = is_halted(after_change(tx, service, relabelled, trigger))

    walk.world.run(store.update(plan))
    assert states == {Trigger.UPDATE: True, Trigger.DEPLOYMENT_ROLLBACK: False}


def test_the_timeline_calls_a_rollback_that_only_removes_a_rollback(walk: VersionWalk) -> None:
    assert walk.clients.deploy(FIRST._replace(has_seed=True), random.Random(0)).is_ok
    walk.world.wait(100)
    assert walk.clients.run_for_stack("rollback", "1").is_ok
    assert walk.clients.get("/pyswarm/timeline")[-1]["Text"] == "Removed (deployment 3, a rollback to 1)"


def test_a_deployment_whose_canaries_are_not_promoted_is_never_healthy(walk: VersionWalk) -> None:
    assert walk.clients.deploy(FIRST._replace(changes=("image",), canaries=4), random.Random(0)).is_ok
    walk.world.wait(100)
    states = []

    def judge(tx: Transaction) -> None:
        # A further change of the service leaves it without an update status for a moment.
        tx.update(replace(tx.view.services.find(WEB), update_status=None))
        states.append(state_of(tx.view, history_of(tx.view, "app")[-1], tx.now, 0))

    walk.world.run(walk.world.store.update(judge))
    assert states == [DeploymentState.STARTING]


def test_a_stable_replica_still_writes_to_a_volume_that_its_canary_drops(walk: VersionWalk) -> None:
    files = {"Type": "volume", "Source": "app_files", "Target": "/files"}
    _update(walk, {_MOUNTS: [files], f"Labels/{CANARY_LABEL}": "0"})
    _update(walk, {_MOUNTS: [], f"Labels/{CANARY_LABEL}": "1"})
    view = walk.world.store.view
    assert any(list(writers_of(view, volume)) for volume in view.volumes.values())
