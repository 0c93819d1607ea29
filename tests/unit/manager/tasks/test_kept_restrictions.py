"""An automatic rollback admits only the clients that both the failed update and the previous spec allow."""

import pytest

from pyswarm.common.docker.labels import DOMAIN_ALLOW_LABEL, PORTS_ALLOW_LABEL
from pyswarm.common.services.published_ports import kept_by_automatic_rollback
from pyswarm.common.types import ServiceSpec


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
        pytest.param("10.0.0.1", "10.0.0.2", "10.0.0.1", id="no client in common"),
        pytest.param("0.0.0.0/0", "::/0", "0.0.0.0/0", id="another IP version"),
        pytest.param("10.0.0.1", "", "10.0.0.1", id="removed"),
    ],
)
def test_the_list_after_an_automatic_rollback(label: str, previous: str, present: str, expected: str) -> None:
    kept = kept_by_automatic_rollback(ServiceSpec(labels={label: present}), ServiceSpec(labels={label: previous}))
    assert kept.get(label, previous) == expected
