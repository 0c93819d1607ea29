"""How the history of a project is stored."""

from datetime import UTC, datetime
from pathlib import Path

import msgspec
import pytest

from pyswarm.common.types import NetworkSpec, SecretSpec, ServiceSpec
from pyswarm.common.types.deployment import (
    DeclaredNames,
    Deployment,
    DeploymentFile,
    DeploymentNote,
    DeploymentSpec,
    DeploymentState,
    ProjectLock,
)
from pyswarm.manager.consensus.state import Stored, entry

GOLDEN = Path(__file__).parents[3] / "golden" / "state"
OBJECTS = (
    Deployment(
        id="shop/2",
        number=2,
        spec=DeploymentSpec("shop", (ServiceSpec(name="web"),), ("web",), (NetworkSpec(name="net"),), ("file",)),
        state=DeploymentState.HEALTHY,
        user="ann",
        token="t",
        note=DeploymentNote("laptop", "4be1", ("+web",), ("edits",), ("old",), 1, with_data=True),
        backups=("b",),
    ),
    DeploymentFile(id="file", project="shop", secret=SecretSpec(name="key", data=b"x")),
    ProjectLock(id="shop", token="t", holder="ann", expires_at=datetime(2026, 1, 1, tzinfo=UTC)),
)


@pytest.mark.parametrize("obj", OBJECTS, ids=entry.kind_of)
def test_the_encoding_has_not_changed(obj: Stored) -> None:
    kind = entry.kind_of(obj)
    stored = bytes.fromhex((GOLDEN / f"{kind.replace('-', '_')}_v5.hex").read_text())
    assert entry.decode_object(kind, msgspec.Raw(stored)) == obj


def test_the_encoding_of_ended_services_has_not_changed() -> None:
    stored = bytes.fromhex((GOLDEN / "ended_deployment_v10.hex").read_text())
    assert entry.decode_object("deployment", msgspec.Raw(stored)) == Deployment(id="shop/1", ended=("migrate",))


def test_the_encoding_of_a_deployment_of_files_has_not_changed() -> None:
    stored = bytes.fromhex((GOLDEN / "deployed_files_v10.hex").read_text())
    expected = Deployment(id="shop/1", note=DeploymentNote(is_from_files=True))
    assert entry.decode_object("deployment", msgspec.Raw(stored)) == expected


def test_the_encoding_of_an_observed_deployment_has_not_changed() -> None:
    stored = bytes.fromhex((GOLDEN / "observed_deployment_v10.hex").read_text())
    assert entry.decode_object("deployment", msgspec.Raw(stored)) == Deployment(id="shop/1", is_observed=True)


def test_the_encoding_of_declared_names_has_not_changed() -> None:
    stored = bytes.fromhex((GOLDEN / "declared_names_v11.hex").read_text())
    assert entry.decode_object("declared-names", msgspec.Raw(stored)) == DeclaredNames(id="shop", names=("db",))
