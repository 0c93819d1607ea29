"""The swarm's setting for the trash of volumes, in the API."""

import pytest

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import ClusterSpec
from pyswarm.common.types.cluster import ClusterExtras, Policy
from pyswarm.gateway.docker_json.specs import cluster_spec
from pyswarm.gateway.docker_json.views import swarm_spec
from pyswarm.manager.control.validate.specs import check_cluster

WEEK_S = 7 * 24 * 3600


def with_trash(trash_s: int) -> ClusterSpec:
    return ClusterSpec(pyswarm=ClusterExtras(policy=Policy(allowed=("bind",)), volume_trash_s=trash_s))


@pytest.mark.parametrize("trash_s", [0, 3600, WEEK_S])
def test_only_a_client_that_names_the_setting_changes_it(trash_s: int) -> None:
    present = with_trash(trash_s)
    assert cluster_spec({}, present) == cluster_spec(swarm_spec(present), present) == present
    assert cluster_spec({"Pyswarm": {"IPv6Ports": False}}, present) == present
    assert cluster_spec({"Pyswarm": {"VolumeTrash": trash_s}}, with_trash(60)) == present


def test_the_default_is_a_week() -> None:
    assert cluster_spec({}).pyswarm.volume_trash_s == WEEK_S
    assert "VolumeTrash" not in swarm_spec(with_trash(WEEK_S))["Pyswarm"]


@pytest.mark.parametrize("trash_s", [-1, 59, 366 * 24 * 3600, 2**62])
def test_a_duration_outside_the_limits_is_refused(trash_s: int) -> None:
    with pytest.raises(InvalidArgument, match="volume trash: it must be a duration from 1m to 365d"):
        check_cluster(with_trash(trash_s))
