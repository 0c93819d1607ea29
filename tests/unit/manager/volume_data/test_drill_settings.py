"""The labels and the swarm's setting for drills, and how their results are stored."""

from datetime import UTC, datetime
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.drill_labels import check_command
from pyswarm.common.types import Cluster, ClusterSpec, ServiceSpec
from pyswarm.common.types.cluster import ClusterExtras
from pyswarm.common.types.drill import DrillPlan, DrillResult, LeftOutService, ProjectDrills
from pyswarm.common.types.drill_order import CopyReport, DrillCause, DrillCopyState, DrillLevel, DrillReport
from pyswarm.gateway.docker_json.specs import cluster_spec
from pyswarm.gateway.docker_json.views import swarm_spec
from pyswarm.manager.consensus.state import Stored, entry
from pyswarm.manager.control.validate.specs import check_cluster
from pyswarm.manager.volume_data.drills.results import bounded

GOLDEN = Path(__file__).parents[3] / "golden" / "state"
AT = datetime(2026, 1, 1, tzinfo=UTC)
PLAN = DrillPlan("h3", {"h2/data": AT}, ("db",), ("db",), (LeftOutService("mail", "why"),), ("note",), "op")
FAILED_COPY = CopyReport(
    "db", DrillCopyState.FAILED, has_health_check=True, healthy_after_s=9.0, error="why", log="log"
)
RESULT = DrillResult(AT, PLAN, DrillReport(DrillLevel.STARTED, DrillCause.CHECK, "why", (FAILED_COPY,), "h2/data"))
WEEKLY = ClusterSpec(pyswarm=ClusterExtras(drill_every_s=7 * 86_400))
COUNTED_PLAN = replace(PLAN, volume_count=2, untested=("mail",), blocked=("web",))
COUNTED = ProjectDrills(id="shop", last=DrillResult(AT, COUNTED_PLAN, DrillReport(unrestored=("h2/data",))))
OBJECTS = {
    "project_drills": ProjectDrills(
        id="shop", last=RESULT, best_level=DrillLevel.CHECKED, shortfalls=2, failed_restore=RESULT
    ),
    "cluster_drills": Cluster(id="c", spec=WEEKLY),
}


@pytest.mark.parametrize(("name", "obj"), OBJECTS.items())
def test_the_encoding_has_not_changed(name: str, obj: Stored) -> None:
    stored = bytes.fromhex((GOLDEN / f"{name}_v7.hex").read_text())
    assert entry.decode_object(entry.kind_of(obj), msgspec.Raw(stored)) == obj


def test_the_encoding_of_the_counts_has_not_changed() -> None:
    stored = bytes.fromhex((GOLDEN / "project_drills_v8.hex").read_text())
    assert entry.decode_object(entry.kind_of(COUNTED), msgspec.Raw(stored)) == COUNTED


@pytest.mark.parametrize(
    ("label", "argv"),
    [
        (" ", ()),
        ("[ -s /data/db ]", ("/bin/sh", "-c", "[ -s /data/db ]")),
        ("true", ("/bin/sh", "-c", "true")),
        ('["/app", "self test"]', ("/app", "self test")),
    ],
)
def test_a_check_is_for_a_shell_unless_it_is_an_array(label: str, argv: tuple[str, ...]) -> None:
    assert check_command(ServiceSpec(labels={"pyswarm.drill.check": label})) == argv


def test_drills_are_off_until_a_client_names_the_setting() -> None:
    assert cluster_spec({}).pyswarm.drill_every_s == 0
    assert cluster_spec({}, WEEKLY) == cluster_spec(swarm_spec(WEEKLY), ClusterSpec()) == WEEKLY
    assert cluster_spec({"Pyswarm": {"DrillEvery": 0}}, WEEKLY) == ClusterSpec()
    with pytest.raises(InvalidArgument, match="interval of drills"):
        check_cluster(ClusterSpec(pyswarm=ClusterExtras(drill_every_s=5)))


def test_a_node_cannot_make_the_managers_store_much() -> None:
    copies = tuple(
        CopyReport(name, DrillCopyState.FAILED, error="e" * 10**5, log="x" * 10**5) for name in ("db", "other")
    )
    report = DrillReport(error="e" * 10**5, services=copies * 10, failed_data="d" * 10**5)
    assert len(msgspec.msgpack.encode(bounded(report, PLAN))) < 5000
