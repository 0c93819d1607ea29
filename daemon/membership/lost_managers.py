"""Handles ``swarm join`` on a node that is already in the swarm, but finds no manager at the addresses that it
knows.
"""

import asyncio
from collections.abc import Sequence

from pyswarm.common.errors import Unavailable
from pyswarm.common.nodes.control import JoinOptions
from pyswarm.common.security.join_token import token_digest
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.daemon.certificates.recovery import is_root_of_own_swarm
from pyswarm.daemon.membership.join_client import manager_endpoint
from pyswarm.daemon.membership.running import RunningMembership
from pyswarm.daemon.state import Folders


async def has_lost_managers(current: RunningMembership, folders: Folders, options: JoinOptions) -> bool:
    """Returns whether this node already belongs to the join token's cluster, and is running without a session with
    the leader. Returns False for a node in the state "error", such as a node that knows that it was removed.
    """
    if current.membership is None or current.error or not current.runs or current.agent.connected:
        return False
    # If the root was replaced while this node was offline, the token names a root that the node does not know yet.
    identity = TLSIdentity.load(folders.certs)
    return await is_root_of_own_swarm(identity, token_digest(options.token), options.remote_addrs)


async def find_managers(current: RunningMembership, remote_addrs: Sequence[str], timeout_s: float) -> None:
    """Adds ``remote_addrs`` to the addresses at which this node looks for managers, and waits until it has a
    session with the leader again. Raises Unavailable after ``timeout_s``, and the managers' error if they refuse
    the node.
    """
    managers = [manager_endpoint(addr) for addr in remote_addrs]
    try:
        async with asyncio.timeout(timeout_s):
            await current.add_managers(managers)
            await current.session_ready()
    except TimeoutError as exc:
        raise Unavailable(
            f"This node is part of the swarm, but finds no manager at {', '.join(managers)}: "
            f"{current.agent.error or 'no answer'}"
        ) from exc
