"""Ends the open requests of users who were removed, got a new certificate or lost rights.

A request is authorised once, when it begins, but logs, events and shells go on for hours. So while a user has
requests under way, this host's manager is asked regularly what the user's rights are now.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from pyswarm.common.errors import NotAManager, PermissionDenied, PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import User
from pyswarm.common.types.user import ROLES

log = get_logger("gateway")

CHECK_INTERVAL_S = 1.0
#: Lets short requests finish: an admin who renews their own certificate must still receive the new one.
GRACE_S = 1.0
#: Streams outlast a restart of the manager, as in a CA rotation, but do not go on unchecked for good.
MAX_UNCHECKED_S = 60.0


def lost_rights(before: User, now: User) -> bool:
    """Whether a user could do something ``before`` that they cannot do ``now``."""
    if now.role == "admin":
        return False
    fewer_stacks = bool(now.stacks) and not (before.stacks and set(before.stacks) <= set(now.stacks))
    lower_role = ROLES.index(now.role) < ROLES.index(before.role)
    return lower_role or fewer_stacks or not set(before.allowed) <= set(now.allowed)


class _OpenRequest(NamedTuple):
    """A request under way: the rights with which it began, and its connection."""

    user: User
    transport: asyncio.Transport


class Revocations:
    """``caller`` returns the user of the present request as the manager knows them now."""

    def __init__(self, caller: Callable[[], Awaitable[User]], tasks: TaskGroupOwner, clock: Clock) -> None:
        self._caller = caller
        self._tasks = tasks
        self._clock = clock
        #: By certificate. One task checks each, and removes it when no request is left.
        self._open: dict[str, dict[object, _OpenRequest]] = {}

    @contextmanager
    def watching(self, user: User, transport: asyncio.Transport) -> Iterator[None]:
        """Aborts ``transport``, which cancels its request, if the user loses rights meanwhile."""
        requests = self._open.get(user.certificate)
        if requests is None:
            requests = self._open[user.certificate] = {}
            # The task inherits this request's origin, and so asks as this user.
            self._tasks.spawn(self._watch(user.certificate, requests), "revocation")
        key = object()
        requests[key] = _OpenRequest(user, transport)
        try:
            yield
        finally:
            del requests[key]

    async def _watch(self, certificate: str, requests: dict[object, _OpenRequest]) -> None:
        checked_at_s = self._clock.monotonic()
        try:
            while requests:
                await self._clock.sleep(CHECK_INTERVAL_S)
                # Requests that begin during the call may have newer rights than its answer.
                earlier = dict(requests)
                try:
                    now: User | None = await self._caller()
                except (PermissionDenied, NotAManager):
                    now = None
                except PyswarmError:
                    if self._clock.monotonic() - checked_at_s < MAX_UNCHECKED_S:
                        continue
                    now = None
                checked_at_s = self._clock.monotonic()
                revoked = [key for key, each in earlier.items() if now is None or lost_rights(each.user, now)]
                if revoked:
                    await self._clock.sleep(GRACE_S)
                    _abort([requests[key] for key in revoked if key in requests])
        finally:
            del self._open[certificate]


def _abort(requests: list[_OpenRequest]) -> None:
    if requests:
        log.info("ending the open requests of a user", user=requests[0].user.name, count=len(requests))
    for request in requests:
        request.transport.abort()
