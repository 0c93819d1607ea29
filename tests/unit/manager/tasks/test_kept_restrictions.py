"""An automatic rollback admits only the clients that both the failed update and the previous spec allow."""

from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from pyswarm.common.causes import UpdateCause, UpdateFacts
from pyswarm.common.docker.labels import DOMAIN_ALLOW_LABEL, PORTS_ALLOW_LABEL
from pyswarm.common.domains.options import MAX_ALLOWED_NETWORKS
from pyswarm.common.services.published_ports import kept_by_automatic_rollback
from pyswarm.common.types import Service, ServiceSpec
from pyswarm.manager.tasks.orchestrator import plan_rollback
from pyswarm.manager.tasks.orchestrator.actions import SetUpdateStatus


@pytest.mark.parametrize("label", [PORTS_ALLOW_LABEL, DOMAIN_ALLOW_LABEL])
@pytest.mark.parametrize(
    ("previous", "present", "expected"),
    [
        pytest.param("0.0.0.0/0,::/0", "10.0.0.0/24", "10.0.0.0/24", id="narrowed"),
        pytest.param("10.0.0.0/8", "0.0.0.0/0,::/0", "10.0.0.0/8", id="widened"),
        pytest.param("10.0.0.1 fd00::/8", "10.0.0.2, fd00:1::/32", "fd00:1::/32", id="both"),
        pytest.param("10.0.0.1 10.0.0.2", "10.0.0.2,10.0.0.1", "10.0.0.1 10.0.0.2", id="another spelling"),
        pytest.param(
            "10.0.0.0/8 ::1 10.0.0.1", "::/0 10.0.0.0/8 10.0.0.1", "10.0.0.0/8 ::1 10.0.0.1", id="nested"
        ),
        pytest.param("10.0.0.0/24", "10.0.0.0/25,10.0.0.128/25", "10.0.0.0/24", id="split"),
        pytest.param(
            "10.0.0.0/8 ::/0", "::1 10.2.0.0/16 10.0.0.0/16", "10.0.0.0/16,10.2.0.0/16,::1/128", id="many"
        ),
        pytest.param("10.0.0.1", "10.0.0.2", "10.0.0.1", id="no client in common"),
        pytest.param("0.0.0.0/0", "::/0", "0.0.0.0/0", id="another IP version"),
        pytest.param("10.0.0.1", "", "10.0.0.1", id="removed"),
    ],
)
def test_the_list_after_an_automatic_rollback(label: str, previous: str, present: str, expected: str) -> None:
    kept = kept_by_automatic_rollback(ServiceSpec(labels={label: present}), ServiceSpec(labels={label: previous}))
    assert kept.get(label, previous) == expected


def test_the_kept_list_is_no_longer_than_the_limit() -> None:
    hosts = [f"10.0.{number // 100}.{2 * (number % 100)}/32" for number in range(MAX_ALLOWED_NETWORKS - 1)]
    present = ServiceSpec(labels={PORTS_ALLOW_LABEL: ",".join([*hosts, "192.168.0.0/16"])})
    previous = ServiceSpec(labels={PORTS_ALLOW_LABEL: "10.0.0.0/8,192.168.1.1,192.168.1.3"})
    kept = kept_by_automatic_rollback(present, previous)
    assert kept[PORTS_ALLOW_LABEL].split(",") == [*hosts, "192.168.1.1/32"]


def test_the_status_names_what_stays_after_a_rollback_was_paused_and_resumed() -> None:
    kept = f"the new restrictions in {PORTS_ALLOW_LABEL}"
    note, now = f"; stays with {kept}", datetime(2024, 1, 1, tzinfo=UTC)
    status = plan_rollback.rolling_back(now, UpdateFacts(UpdateCause.TASK_FAILED, task_id="x", kept=kept))
    service = Service(id="s1", spec=ServiceSpec(), update_status=status)

    pause = plan_rollback.when_failed(service, UpdateFacts(UpdateCause.NO_PROGRESS, "no task came up for 1m0s"))
    assert isinstance(pause, SetUpdateStatus)
    assert pause.status.message == f"rollback paused: no task came up for 1m0s{note}"
    resumed = plan_rollback.with_new_deadline(replace(service, update_status=pause.status), now)
    assert plan_rollback.completed(resumed, now).message == f"rollback completed{note}"


@pytest.mark.parametrize(
    ("facts", "kept"),
    [
        (
            UpdateFacts(UpdateCause.DEPENDENCY_WENT_BACK, "its dependency db went back"),
            ": its dependency db went back",
        ),
        (UpdateFacts(UpdateCause.TASK_FAILED, task_id="x"), ""),
    ],
)
def test_a_completed_rollback_names_its_cause_unless_a_task_records_it(facts: UpdateFacts, kept: str) -> None:
    now = datetime(2024, 1, 1, tzinfo=UTC)
    status = plan_rollback.rolling_back(now, facts)
    service = Service(id="s1", spec=ServiceSpec(), update_status=status)
    assert plan_rollback.completed(service, now).message == f"rollback completed{kept}"
