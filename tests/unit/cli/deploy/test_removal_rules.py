"""What a prune and ``compose down -v`` may remove."""

import pytest

from pyswarm.common.services.volume_removal import kept_by_project, may_prune
from pyswarm.common.types import VolumeInfo
from pyswarm.common.types.copies import CopyState, Provenance

OWN = Provenance(made_for="shop")


def is_removed(volume: VolumeInfo) -> bool:
    return not kept_by_project(volume, "shop", directory="", is_in_swarm=True)


@pytest.mark.parametrize("state", [CopyState.INCOMING, CopyState.OUTDATED, CopyState.STANDBY])
def test_neither_command_takes_a_copy_that_is_not_the_volume(state: CopyState) -> None:
    volume = VolumeInfo(name="shop_db", state=state, provenance=OWN)
    assert not is_removed(volume)
    assert not may_prune(volume, has_copies=False)


@pytest.mark.parametrize(
    "provenance", [Provenance(), Provenance(made_for="other"), Provenance(made_for="shop", is_external=True), OWN]
)
def test_a_project_takes_only_its_own_volume(provenance: Provenance) -> None:
    volume = VolumeInfo(name="shop_db-unsent", state=CopyState.CURRENT, provenance=provenance)
    assert is_removed(volume) is (provenance == OWN)
