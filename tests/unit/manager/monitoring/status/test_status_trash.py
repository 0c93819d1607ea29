"""The status names what a host's trash has deleted early."""

from support.status_world import node, status_in, view_of

from pyswarm.common.types import User
from pyswarm.common.types.node import TrashLoss, VolumeSpace
from pyswarm.manager.access.users.visibility import view_for


def test_an_early_deletion_is_named_to_unlimited_users() -> None:
    view = view_of(node("h2", volume_space=VolumeSpace(trash_losses=(TrashLoss("e", "shop_db", 2**30),))))
    assert [problem.title for problem in status_in(view).problems] == ["The trash of h2 has deleted shop_db early"]
    assert not status_in(view_for(User(name="ann", stacks=("blog",)), view)).problems
