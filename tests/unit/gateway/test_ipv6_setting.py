"""The swarm's setting for published ports over IPv6, in the API and in the store."""

from pathlib import Path
from typing import Any

import pytest
from support.encodings import is_encoded_as

from pyswarm.common.types import Cluster, ClusterSpec
from pyswarm.common.types.cluster import ClusterExtras, Policy
from pyswarm.gateway.docker_json.specs import cluster_spec, first_cluster_spec
from pyswarm.gateway.docker_json.views import swarm_spec
from pyswarm.manager.consensus.state import entry

OFF = ClusterSpec(pyswarm=ClusterExtras(policy=Policy(allowed=("bind",))))
ON = ClusterSpec(pyswarm=ClusterExtras(policy=OFF.pyswarm.policy, ipv6_ports=True))


@pytest.mark.parametrize(("raw", "is_on"), [({}, True), ({"Pyswarm": {"IPv6Ports": False}}, False)])
def test_a_new_swarm_has_it_unless_it_is_declined(raw: Any, is_on: bool) -> None:
    assert first_cluster_spec(raw).pyswarm.ipv6_ports is is_on


@pytest.mark.parametrize("present", [OFF, ON])
def test_only_a_client_that_names_it_changes_it(present: ClusterSpec) -> None:
    assert cluster_spec({}, present) == cluster_spec(swarm_spec(present), present) == present
    assert cluster_spec({"Pyswarm": {"IPv6Ports": True}}, present) == ON
    assert cluster_spec({"Pyswarm": {"IPv6Ports": False}}, present) == OFF


def test_its_stored_form_does_not_change() -> None:
    cluster = Cluster(id="c", spec=ON)
    golden = Path(__file__).parents[2] / "golden" / "state" / "cluster_ipv6_ports_v6.hex"
    assert is_encoded_as(entry.encode_object(cluster), golden.read_text().strip())
