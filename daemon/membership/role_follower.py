"""Changes this node's role after the leader has promoted or demoted it.

- The node gets a certificate of the new role before it stops anything.
- A promotion first checks that a manager can run on this host.
- A manager's data is removed at a demotion, and any leftovers again before a promotion.
- A failed step is retried with backoff until the node runs in the role that the leader named last.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Protocol

from msgspec.structs import replace

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.daemon.state import Membership

log = get_logger("node")

ROLE_RETRY_S = 1.0
#: The longest delay between attempts. The cause of a failure may last until an operator reads about it and fixes
#: it.
_LONGEST_RETRY_S = 30.0
#: The node reports an error after this many failed renewals. Fewer failures may only mean that a manager does not
#: know the new role yet, or is being replaced.
_REPORT_AFTER_RENEWALS = 4


class CurrentMembership(Protocol):
    """What ``RoleFollower`` needs in order to read and change this node's membership, and to stop and start its
    components. ``daemon.membership.running.RunningMembership`` implements it.
    """

    @property
    def membership(self) -> Membership | None:
        """This node's ID, role and addresses; None if the node is in no swarm."""
        ...

    @property
    def present(self) -> Membership | None:
        """This node's ID, role and addresses, with the host's current address in place of the stored advertised
        address; None if the node is in no swarm.
        """
        ...

    @property
    def runs(self) -> bool:
        """Whether the node's components, such as the agent and the manager, have been started."""
        ...

    def adopt(self, membership: Membership) -> None:
        """Saves ``membership`` to disk and makes it this node's membership. After an OSError the node goes on with
        its former membership.
        """
        ...

    async def run(self) -> None:
        """Starts the components that the node needs in its role. If that raises an exception, none of the
        components runs.
        """
        ...

    async def halt(self) -> None:
        """Stops the node's components. Containers keep running."""
        ...

    async def renew(self, role: str) -> bool:
        """Gets a new certificate for ``role``, and returns whether that worked."""
        ...

    def remove_manager_data(self) -> None:
        """Deletes the data of this host's manager and etcd."""
        ...

    def set_role_error(self, reason: str) -> None:
        """Sets the reason why this node cannot take its new role yet, which users then see. An empty text clears
        it.
        """
        ...


class RoleFollower:
    """Switches this node to the role that the leader named last, and retries until that works.

    Each step that can fail either comes before anything is stopped, or is followed by further attempts to start
    the node's components, so that a failure does not leave the node stopped for good.

    The lock ``changing`` is held while the node's swarm membership changes.
    ``check_manager`` raises an error when a manager cannot run here.
    """

    def __init__(
        self,
        current: CurrentMembership,
        changing: asyncio.Lock,
        clock: Clock,
        check_manager: Callable[[], Awaitable[None]],
    ) -> None:
        self._current = current
        self._changing = changing
        self._clock = clock
        self._check_manager = check_manager
        self._owner = TaskGroupOwner("role")
        self._wanted = ""
        self._following = False
        self._refused_renewals = 0

    async def stop(self) -> None:
        await self._owner.stop()
        self._following, self._refused_renewals = False, 0

    def set_role(self, role: str) -> None:
        """Records the role that the leader says this node has. If the node has another role, starts to switch in
        the background.
        """
        self._wanted = role
        membership = self._current.membership
        if membership is not None and membership.role != role:
            self._begin()

    def start_again(self) -> None:
        """Retries starting the node's components in the background, if a failure has left them stopped. Nothing
        else would start them: without a session, no message from the leader calls ``set_role``.
        """
        membership = self._current.membership
        if membership is not None and not self._current.runs:
            self._wanted = membership.role
            self._begin()

    def _begin(self) -> None:
        if not self._following:
            self._following = True
            self._owner.keep(self._follow, "follow")

    async def _follow(self) -> None:
        backoff = Backoff(ROLE_RETRY_S, _LONGEST_RETRY_S)
        wait_s = ROLE_RETRY_S
        while not await self._try_to_take_role():
            await self._pause(wait_s)
            wait_s = backoff.next_s()
        self._current.set_role_error("")
        self._following, self._refused_renewals = False, 0

    async def _pause(self, seconds: float) -> None:
        """Sleeps for ``seconds``, but returns early if the leader names another role for this node."""
        wanted, until = self._wanted, self._clock.monotonic() + seconds
        while self._wanted == wanted and (left := until - self._clock.monotonic()) > 0:
            await self._clock.sleep(min(left, ROLE_RETRY_S))

    async def _try_to_take_role(self) -> bool:
        """Makes one attempt to get the node running in the role that the leader named last. Returns False if
        another attempt is needed.
        """
        async with self._changing:
            membership, role = self._current.membership, self._wanted
            if membership is None:
                return True
            try:
                if self._current.runs and membership.role != role and not await self._change(membership, role):
                    return False
                if not self._current.runs:
                    await self._current.run()
            except (OSError, PyswarmError) as exc:
                log.warning("cannot change the node's role yet", role=role, reason=str(exc))
                self._current.set_role_error(f"cannot become a {role} yet: {exc}")
                return False
            return self._has_role(role)

    def _has_role(self, role: str) -> bool:
        membership = self._current.membership
        return membership is None or membership.role == role

    async def _change(self, membership: Membership, role: str) -> bool:
        """Gets a certificate for the new role, stores the role in the membership, and stops the components of the
        old role. Returns False if the node could not get the certificate.
        """
        if role == "manager":
            await self._check_manager()
        if not await self._current.renew(role):
            self._refused_renewals += 1
            if self._refused_renewals >= _REPORT_AFTER_RENEWALS:
                reason = "no manager has given it a certificate of that role; this node's log says why"
                self._current.set_role_error(f"cannot become a {role} yet: {reason}")
            return False
        # This data is left from an earlier time as a manager. It is removed first, so that a daemon that is killed
        # in between does not start a manager with it.
        if role == "manager":
            self._current.remove_manager_data()
        # Others will know the manager by the address that the host has now.
        self._current.adopt(replace(self._current.present or membership, role=role))
        await self._current.halt()
        if role != "manager":
            self._current.remove_manager_data()
        log.info("the role has changed", role=role)
        return True
