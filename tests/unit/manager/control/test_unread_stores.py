"""Who learns the names of the backup stores that could not be searched."""

from pyswarm.common.types import User
from pyswarm.manager.control.unread_stores import unread_for_caller


def test_only_an_admin_learns_which_stores_were_not_read() -> None:
    admin, operator = User(name="a", role="admin"), User(name="o", role="operator")
    assert unread_for_caller(admin, ("offsite",)) == unread_for_caller(None, ("offsite",)) == ("offsite",)
    assert unread_for_caller(operator, ("offsite",)) == ("some stores",)
    assert unread_for_caller(operator, ()) == ()
