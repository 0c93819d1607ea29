"""Which new tasks have to listen, and which may start slowly."""

from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from support.encodings import is_encoded_as
from support.status_world import running, service, task, view_of

from pyswarm.common.docker.labels import EXPOSE_LABEL, HAS_SIDECARS_LABEL, PROJECT_LABEL
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Task, TaskState, TaskStatus, UpdateConfig
from pyswarm.common.types.task import ContainerTraits, PastFailure
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.tasks.orchestrator.start_terms import may_start_slowly, must_listen

GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "start_terms_task_v8.hex"
LABELS = {PROJECT_LABEL: "shop", EXPOSE_LABEL: "80"}
PLAIN = service("web")
RELEASE = replace(PLAIN.spec, labels=LABELS, task_template=replace(PLAIN.spec.task_template, force_update=1))
WEB = replace(PLAIN, spec=RELEASE, previous_spec=PLAIN.spec, spec_version=2)
NEW = task(WEB, TaskStatus(), age_s=0, service_labels=LABELS, reason="update", spec_version=2)
SILENT = running(PLAIN)
LISTENER = replace(SILENT, status=replace(SILENT.status, has_listened=True))
ATTEMPT = task(WEB, TaskStatus(state=TaskState.FAILED), age_s=9, must_listen=True)


@pytest.mark.parametrize(
    ("earlier", "expected"),
    [
        pytest.param([LISTENER], True, id="the old release listened"),
        pytest.param([SILENT], False, id="the old release never listened"),
        pytest.param([ATTEMPT], True, id="only a failed attempt is left"),
        pytest.param([replace(ATTEMPT, status=LISTENER.status), LISTENER], False, id="this release has run"),
    ],
)
def test_the_earlier_tasks_are_the_evidence(earlier: list[Task], expected: bool) -> None:
    assert must_listen(view_of(WEB, *earlier), versions_of(WEB).newest, NEW, earlier) is expected


def test_a_task_that_keeps_the_old_settings_has_nothing_to_prove() -> None:
    assert not must_listen(
        view_of(WEB, LISTENER), versions_of(WEB).newest, replace(NEW, spec_version=0), [LISTENER]
    )


def test_a_replica_that_comes_with_the_release_has_to_listen_too() -> None:
    assert must_listen(view_of(WEB, LISTENER), versions_of(WEB).newest, replace(NEW, slot=2), [])


@pytest.mark.parametrize(
    "labels", [{PROJECT_LABEL: "shop"}, {EXPOSE_LABEL: "80"}, {**LABELS, HAS_SIDECARS_LABEL: ""}]
)
def test_nothing_is_demanded_without_ports_outside_projects_or_with_sidecars(labels: dict[str, str]) -> None:
    assert not must_listen(
        view_of(WEB, LISTENER), versions_of(WEB).newest, replace(NEW, service_labels=labels), [LISTENER]
    )


def test_only_a_compose_task_whose_failure_rolls_nothing_back_may_start_slowly() -> None:
    guarded = replace(WEB, spec=replace(RELEASE, update_config=UpdateConfig(failure_action="rollback")))
    assert may_start_slowly(WEB, NEW)
    assert may_start_slowly(guarded, replace(NEW, reason="restart"))
    assert not may_start_slowly(guarded, NEW)
    assert not may_start_slowly(PLAIN, NEW)


def test_the_encoding_of_the_terms_has_not_changed() -> None:
    past = PastFailure(task_id="p", node_id="n", status=TaskStatus(has_listened=True))
    stored = Task(id="t", must_listen=True, may_start_slowly=True, past_failures=(past,))
    golden = GOLDEN.read_text().strip()
    assert is_encoded_as(entry.encode_object(stored), golden)
    assert entry.decode_object(entry.kind_of(stored), msgspec.Raw(bytes.fromhex(golden))) == stored


def test_the_encoding_of_the_ports_has_not_changed() -> None:
    stored = Task(id="t", inherited_ports=(80, 9100), status=TaskStatus(traits=ContainerTraits(open_ports=(80,))))
    golden = GOLDEN.with_name("inherited_ports_task_v9.hex").read_text().strip()
    assert is_encoded_as(entry.encode_object(stored), golden)
    assert entry.decode_object(entry.kind_of(stored), msgspec.Raw(bytes.fromhex(golden))) == stored
