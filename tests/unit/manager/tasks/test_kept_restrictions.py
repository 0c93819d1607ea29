"""A rollback admits no client that the update has excluded."""

from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from pyswarm.common.causes import UpdateCause, UpdateFacts
from pyswarm.common.docker.labels import DOMAIN_ALLOW_LABEL, PORTS_ALLOW_LABEL
from pyswarm.common.services.published_ports import kept_by_automatic_rollback
from pyswarm.common.types import EndpointSpec, PortConfig, Service, ServiceSpec
from pyswarm.manager.control.validate.labels import check_labels
from pyswarm.manager.tasks.deployments.kept import with_protection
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
        pytest.param("10.0.0.0/8 ::/0", "::1 10.2.0.0/16 10.0.0.0/16", "10.0.0.0/16,10.2.0.0/16,::1", id="many"),
        pytest.param("10.0.0.1", "10.0.0.2", "10.0.0.1", id="no client in common"),
        pytest.param("0.0.0.0/0", "::/0", "0.0.0.0/0", id="another IP version"),
        pytest.param("10.0.0.1", "", "10.0.0.1", id="removed"),
    ],
)
def test_the_list_after_an_automatic_rollback(label: str, previous: str, present: str, expected: str) -> None:
    kept = kept_by_automatic_rollback(ServiceSpec(labels={label: present}), ServiceSpec(labels={label: previous}))
    assert kept.get(label, previous) == expected


def test_a_kept_list_that_is_too_long_for_a_label_loses_its_last_networks() -> None:
    ten, eleven = ([f"{first}.100.{100 + n // 50}.{100 + 2 * (n % 50)}" for n in range(500)] for first in (10, 11))
    present = ServiceSpec(labels={PORTS_ALLOW_LABEL: ",".join([*ten, "11.0.0.0/8"])})
    previous = ServiceSpec(labels={PORTS_ALLOW_LABEL: ",".join(["10.0.0.0/8", *eleven])})
    kept = kept_by_automatic_rollback(present, previous)
    for labels in (present.labels, previous.labels, kept):
        check_labels(labels)
    assert kept[PORTS_ALLOW_LABEL].split(",") == [*ten, *eleven[:46]]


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


@pytest.mark.parametrize(
    ("previous", "present", "expected"),
    [
        ([""], ["127.0.0.1"], ["127.0.0.1"]),
        ([""], ["127.0.0.1", "::1"], ["127.0.0.1", "::1"]),
        (["0.0.0.0", "::"], ["10.0.0.1"], ["10.0.0.1"]),
        (["127.0.0.1"], ["10.0.0.1"], ["127.0.0.1"]),
        (["10.0.0.1"], ["0.0.0.0"], ["10.0.0.1"]),
        (["10.0.0.1"], ["203.0.113.5"], ["10.0.0.1"]),
        (["10.0.0.1"], ["127.0.0.1"], ["127.0.0.1"]),
        (["0.0.0.0", "fd00::1"], ["10.0.0.1", "fd00::2"], ["10.0.0.1", "fd00::1"]),
        ([""], [], [""]),
    ],
)
def test_the_addresses_of_a_port_after_a_projects_rollback(
    previous: list[str], present: list[str], expected: list[str]
) -> None:
    def spec(addresses: list[str]) -> ServiceSpec:
        port = PortConfig(target_port=80, published_port=8080, publish_mode="host")
        return ServiceSpec(endpoint_spec=EndpointSpec(ports=tuple(replace(port, host_ip=ip) for ip in addresses)))

    assert with_protection(spec(previous), spec(present)) == spec(expected)
