"""An automatic rollback admits no client that the failed update has excluded."""

import pytest

from pyswarm.common.docker.labels import PORTS_ALLOW_LABEL, PROTECTION_LABELS
from pyswarm.common.services.published_ports import kept_by_automatic_rollback
from pyswarm.common.types import ServiceSpec


@pytest.mark.parametrize("label", [PORTS_ALLOW_LABEL, *PROTECTION_LABELS])
def test_the_present_value_of_a_restriction_stays(label: str) -> None:
    present, previous = ServiceSpec(labels={label: "present"}), ServiceSpec(labels={label: "previous"})
    assert kept_by_automatic_rollback(present, previous) == {label: "present"}
    assert kept_by_automatic_rollback(present, present) == {}


@pytest.mark.parametrize("label", [PORTS_ALLOW_LABEL, *PROTECTION_LABELS])
def test_a_restriction_that_the_update_has_removed_comes_back(label: str) -> None:
    assert kept_by_automatic_rollback(ServiceSpec(labels={label: ""}), ServiceSpec(labels={label: "a"})) == {}
