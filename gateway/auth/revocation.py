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
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import User
from pyswarm.common.types.user import ROLES

log = get_logger("gateway")

CHECK_INTERVAL_S = 1.0
#: The delay before a revoked request is aborted. It lets short requests finish: an admin who renews their own
#: certificate must still receive the new certificate.
GRACE_S = 1.0
#: How long requests may go on while the user's rights cannot be checked. Streams must outlast a restart of the
#: manager, as in a CA rotation, but must not go on unchecked forever.
MAX_UNCHECKED_S = 60.0


def lost_rights(before: User, now: User) -> bool:
    """Returns whether a user has lost any right between the states ``before`` and ``now``: the role is lower, or
    the access to a stack or a permission is gone. A user who is an admin ``now`` has lost none.
    """
    if now.role == "admin":
        return False
    fewer_stacks = bool(now.stacks) and not (before.stacks and set(before.stacks) <= set(now.stacks))
    lower_role = ROLES.index(now.role) < ROLES.index(before.role)
    return lower_role or fewer_stacks or not set(before.allowed) <= set(now.allowed)


class _OpenRequest(NamedTuple):
    """A request in progress: the user's rights when it began, and its connection."""

    user: User
    transport: asyncio.Transport


class Revocations:
    """Aborts a user's open requests when the user is removed, gets a new certificate or loses rights.

    ``caller`` asks the manager for the current rights of the user who sent the present request.
    """

    def __init__(self, caller: Callable[[], Awaitable[User]], tasks: TaskGroupOwner, clock: Clock) -> None:
        self._caller = caller
        self._tasks = tasks
        self._clock = clock
        #: The open requests by the user's certificate. One task checks each certificate, and removes its entry
        #: when no request is left.
        self._open: dict[str, dict[object, _OpenRequest]] = {}

    @contextmanager
    def watching(self, user: User, transport: asyncio.Transport) -> Iterator[None]:
        """Watches a request of ``user`` for the duration of the block. If the user loses rights meanwhile,
        ``transport`` is aborted, which cancels the request.
        """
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
        """Polls the rights of a certificate's user while the user has open requests, and aborts each request that
        began with rights that are gone. Aborts all of them if the certificate is revoked, this node is no longer a
        manager, or the rights cannot be checked for ``MAX_UNCHECKED_S``.
        """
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
                revoked = [
                    key for key, request in earlier.items() if now is None or lost_rights(request.user, now)
                ]
                if revoked:
                    await self._clock.sleep(GRACE_S)
                    _abort([requests[key] for key in revoked if key in requests])
        except Exception as exc:  # noqa: BLE001 - requests whose rights nobody checks must not stay open
            FAILURES.report("gateway.revocation", exc)
            _abort(list(requests.values()))
        finally:
            del self._open[certificate]


def _abort(requests: list[_OpenRequest]) -> None:
    if requests:
        log.info("ending the open requests of a user", user=requests[0].user.name, count=len(requests))
    for request in requests:
        request.transport.abort()
