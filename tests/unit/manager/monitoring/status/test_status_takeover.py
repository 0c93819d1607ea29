"""The notice about the way back to Docker Swarm."""

from datetime import timedelta

import msgspec
import pytest
from msgspec.structs import replace
from support.status_world import NOW, node, status_of

from pyswarm.cli.commands.status import status_lines
from pyswarm.common.docker.labels import UNDO_UNTIL_LABEL
from pyswarm.common.nodes.engine_description import description
from pyswarm.common.types import Cluster, ClusterSpec, Node, NodeState, Service, ServiceSpec, Volume, VolumeSpec
from pyswarm.common.types.service import TakeoverStage
from pyswarm.common.types.volume import VolumeClaim, VolumeSettings

HOST = replace(node("h1"), created_at=NOW - timedelta(days=2))
DB = Service(id="db", spec=ServiceSpec(name="db"), created_at=NOW - timedelta(1), move_in=TakeoverStage.STARTED)
SIZED = Volume(
    id="v",
    spec=VolumeSpec(name="data"),
    node_id=HOST.id,
    claims=(VolumeClaim(service_id="db", service_name="db", slot=1),),
    settings=VolumeSettings(size_bytes=1 << 30),
)


def with_engine(**info: object) -> Node:
    return replace(HOST, description=description(info, hostname="h1", api_version="1.52"))


def notice(*objects: Node | Volume, days_left: int = 0) -> str:
    labels = {UNDO_UNTIL_LABEL: str((NOW + timedelta(days=days_left)).date())}
    status = status_of(Cluster(id="c", spec=ClusterSpec(labels=labels)), DB, *objects)
    text = " ".join(" ".join(status_lines(msgspec.json.decode(msgspec.json.encode(status)))).split())
    assert "$ pyswarm swarm move-in finish" in text
    return text


def test_the_undo_is_offered_until_its_last_day() -> None:
    assert "'pyswarm swarm move-in undo' returns" in notice(with_engine(FirewallBackend={"Driver": "iptables"}))
    expired = notice(HOST, days_left=-1)
    assert "certificates have expired" in expired
    assert "move-in undo" not in expired


@pytest.mark.parametrize(
    ("objects", "obstacle"),
    [
        ((HOST, replace(node("h2"), created_at=NOW)), "node h2 has joined since the takeover"),
        ((replace(HOST, status=replace(HOST.status, state=NodeState.DOWN)),), "node h1 is down"),
        ((with_engine(LiveRestoreEnabled=True),), "the engine of h1 has live-restore"),
        ((with_engine(FirewallBackend={"Driver": "nftables"}),), "the engine of h1 has the firewall backend"),
        ((HOST, SIZED), "volume data has a size"),
    ],
)
def test_an_undo_that_would_fail_is_not_offered(objects: tuple[Node | Volume, ...], obstacle: str) -> None:
    text = notice(*objects)
    assert f"cannot return to Docker Swarm now: {obstacle}" in text
    assert "move-in undo" not in text
