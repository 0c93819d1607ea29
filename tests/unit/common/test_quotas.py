"""No user takes more than a share of a limit, and all of them together leave some of it to root."""

from contextlib import ExitStack

import pytest

from pyswarm.common.errors import LimitReached
from pyswarm.common.runtime.quotas import (
    CONNECTIONS,
    EVENT_WATCHERS,
    LOG_READERS,
    NODE_QUERIES,
    REQUESTS,
    Quota,
    QuotaLimit,
)
from pyswarm.common.security.origin import Origin

ROOT = Origin("uid 0 (root)")


def user(name: str) -> Origin:
    return Origin(f"user {name}", certificate=f"of-{name}")


def take_all(held: ExitStack, quota: Quota, origin: Origin | None) -> tuple[int, str]:
    """How many slots the caller gets, and the refusal of the next one."""
    count = 0
    while True:
        try:
            held.enter_context(quota.slot(origin))
        except LimitReached as exc:
            return count, str(exc)
        count += 1


def test_each_refusal_names_its_limit() -> None:
    quota = Quota(QuotaLimit("readers", total=8, per_user=4))
    with ExitStack() as held:
        assert [take_all(held, quota, origin) for origin in (user("ann"), user("bob"), ROOT, None)] == [
            (4, "user ann has reached the limit of 4 readers; close some of them"),
            (2, "all users together have reached their limit of 6 readers; try again later"),
            (2, "the limit of 8 readers is reached; try again later"),
            (0, "the limit of 8 readers is reached; try again later"),
        ]


@pytest.mark.parametrize(
    "limit", [REQUESTS, CONNECTIONS, EVENT_WATCHERS, LOG_READERS, NODE_QUERIES], ids=lambda one: one.what
)
def test_users_leave_room_for_each_other_and_for_root(limit: QuotaLimit) -> None:
    quota = Quota(limit)
    with ExitStack() as held:
        taken = [take_all(held, quota, user(f"u{number}"))[0] for number in range(30)]
        assert taken[0] == limit.per_user
        assert taken[1] > 0
        assert take_all(held, quota, ROOT)[0] == limit.total // 4


def test_a_slot_is_free_again_after_an_error() -> None:
    quota = Quota(QuotaLimit("readers", total=4, per_user=1))
    with pytest.raises(ConnectionError), quota.slot(user("ann")):
        raise ConnectionError
    with ExitStack() as held:
        assert take_all(held, quota, user("ann"))[0] == 1
        assert take_all(held, quota, ROOT)[0] == 3
