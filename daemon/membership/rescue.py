"""Implements ``swarm init --force-new-cluster`` on a manager, which the code calls a rescue: the manager becomes
the only manager of its swarm.
"""

import asyncio
import contextlib

import msgspec

from pyswarm.common.errors import ONLY_A_WORKER, NotAManager, PyswarmError, Unavailable
from pyswarm.common.ids import new_id
from pyswarm.common.nodes.control import InitOptions
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.durable import remove_durably, write_durably
from pyswarm.daemon.membership.new_cluster import rescued_membership
from pyswarm.daemon.membership.own_certificate import replace_invalid
from pyswarm.daemon.membership.running import RunningMembership
from pyswarm.daemon.state import Folders, Membership
from pyswarm.manager.cluster.membership.rescue import RescueOrder, has_begun
from pyswarm.manager.consensus.raft import UnlockKeys

log = get_logger("node")


async def force_new_cluster(
    current: RunningMembership,
    membership: Membership,
    folders: Folders,
    options: InitOptions,
    timeout_s: float,
    unlock_keys: UnlockKeys,
) -> str:
    """Makes this manager the only manager of its swarm, and returns the node's ID.

    After an interruption at any point, the command can be repeated. Raises Unavailable when the manager is not
    ready after ``timeout_s``.
    """
    if membership.role != "manager":
        raise NotAManager(ONLY_A_WORKER)
    rescued = rescued_membership(current.present or membership, options)
    order = RescueOrder(id=new_id(), addr=rescued.advertise_addr)
    try:
        write_durably(folders.rescue_order, msgspec.msgpack.encode(order))
    except OSError as exc:
        raise Unavailable(f"cannot write {folders.rescue_order}: {exc.strerror}; nothing was changed") from exc
    log.warning("making this manager the only one of its swarm", node=membership.node_id)
    await current.halt()
    try:
        await replace_invalid(folders, rescued, unlock_keys, SystemClock())
        current.adopt(rescued)
        await current.run()
        await _until_rescued(current, membership, rescued, timeout_s)
    except (OSError, PyswarmError) as exc:
        if not has_begun(folders.raft, order):
            await _give_up(current, membership, folders)
        if isinstance(exc, OSError):
            raise Unavailable(f"cannot write {exc.filename}: {exc.strerror}; nothing was changed") from exc
        raise
    return membership.node_id


async def _give_up(current: RunningMembership, membership: Membership, folders: Folders) -> None:
    """Deletes the file that tells this manager to force a new cluster, and restarts the node with its former
    ``membership``. It is called if ``--force-new-cluster`` failed before the manager began to carry it out, as the
    swarm may still be healthy.
    """
    await current.halt()
    with contextlib.suppress(OSError):
        remove_durably(folders.rescue_order)
        current.adopt(membership)
    current.resume(membership)
    await current.run()


async def _until_rescued(
    current: RunningMembership, membership: Membership, rescued: Membership, timeout_s: float
) -> None:
    """Waits, after ``--force-new-cluster``, until the manager answers and the agent has a session with it. Renews
    the certificate if the address in ``rescued``, the new membership, differs from that in ``membership``. Raises
    Unavailable after ``timeout_s``, or when the manager cannot run.
    """
    try:
        async with asyncio.timeout(timeout_s):
            await current.manager_ready()
            if rescued.advertise_addr != membership.advertise_addr:
                # etcd's members know one another by the address in the certificate.
                await current.renew()
            await current.session_ready()
    except TimeoutError as exc:
        raise Unavailable(
            f"the manager did not become ready within {timeout_s:g} s; it keeps retrying, and the "
            "daemon's log says why"
        ) from exc
