"""Finds the manager's address to which a node connects to send a volume's archive to a client of that manager, or
to receive one. Pure.
"""

from pyswarm.common.errors import Unavailable
from pyswarm.common.types.operation import StreamEnd
from pyswarm.manager.consensus.state import View


def gateway_end(view: View, node_id: str) -> StreamEnd:
    """Returns the address and ID of the manager ``node_id``, to which a node connects to exchange an archive with
    that manager's client. Raises Unavailable until the manager's address is stored.
    """
    status = view.nodes.find(node_id).manager_status
    if status is None or not status.addr:
        raise Unavailable("this manager's address is not known yet; try again in a moment")
    return StreamEnd(addr=status.addr, peer=node_id)
