"""No rollback gives a port a second IP version."""

from collections.abc import Callable

import pytest

from pyswarm.common.docker.labels import IPV4_ONLY_LABEL, IPV6_ONLY_LABEL
from pyswarm.common.services.published_ports import kept_by_rollback
from pyswarm.common.types import EndpointSpec, PortConfig, ServiceSpec
from pyswarm.manager.tasks.deployments.kept import with_protection

Labels = dict[str, str]


def spec_with(labels: Labels) -> ServiceSpec:
    ports = (PortConfig(target_port=25, published_port=25), PortConfig(target_port=80))
    return ServiceSpec(name="mail", labels=labels, endpoint_spec=EndpointSpec(ports=ports))


def after_service_rollback(present: Labels, previous: Labels) -> Labels:
    return previous | kept_by_rollback(spec_with(present), spec_with(previous))


def after_project_rollback(present: Labels, previous: Labels) -> Labels:
    return with_protection(spec_with(previous), spec_with(present)).labels


@pytest.mark.parametrize("roll_back", [after_service_rollback, after_project_rollback])
@pytest.mark.parametrize(
    ("present", "previous", "expected"),
    [
        ({IPV4_ONLY_LABEL: "25/tcp"}, {}, {IPV4_ONLY_LABEL: "25/tcp"}),
        ({IPV6_ONLY_LABEL: ":80/tcp"}, {IPV6_ONLY_LABEL: "25/tcp"}, {IPV6_ONLY_LABEL: "25/tcp,:80/tcp"}),
        ({IPV4_ONLY_LABEL: "25/tcp"}, {IPV6_ONLY_LABEL: "25/tcp"}, {IPV6_ONLY_LABEL: "25/tcp"}),
        ({IPV4_ONLY_LABEL: "26/tcp"}, {}, {}),
    ],
    ids=["no label before", "another port before", "the other version before", "a port that goes"],
)
def test_a_rollback_keeps_one_ip_version(
    roll_back: Callable[[Labels, Labels], Labels], present: Labels, previous: Labels, expected: Labels
) -> None:
    assert roll_back(present, previous) == expected
