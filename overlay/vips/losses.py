"""Finds the tasks that are lost after they have left their virtual IP, so that containers' connections to them can
be deleted from conntrack. Pure.

A task that is not ready, and then vanishes from the cluster's state, counts as lost in two cases:

- It was marked as ``started``, which means that it was neither unhealthy nor told to stop.
- Its node was removed with it. Nobody knows then whether the task has closed its connections.

Any other such task was stopped by its host, which has closed the connections. It does not count, because a search
for connections takes the kernel 10 ms in each container.
"""

from pyswarm.overlay.etcd.model import EndpointEntry, EndpointKey, OverlayState, Synced


class LossFinder:
    """Compares each state of the cluster with the previous states, to find the tasks that were lost."""

    def __init__(self) -> None:
        #: The endpoints that were not ready in the previous state.
        self._unready: dict[EndpointKey, EndpointEntry] = {}
        #: The endpoints that have vanished while their node stayed. The leader deletes a node after its endpoints,
        #: and a large write has several transactions. So the endpoints are kept until that write has ended.
        self._undecided: list[EndpointEntry] = []
        #: The leader's last finished write in the previous state.
        self._synced: Synced | None = None

    def newly_lost(self, state: OverlayState) -> set[tuple[str, str]]:
        """Returns the network ID and address of each task that was lost since the previous call."""
        vanished = [endpoint for key, endpoint in self._unready.items() if key not in state.endpoints]
        is_same_write = state.synced == self._synced
        lost = set()
        undecided = []
        for endpoint in self._undecided:
            if endpoint.node_id not in state.nodes:
                lost.add((endpoint.network_id, endpoint.addr))
            elif is_same_write:
                undecided.append(endpoint)
        for endpoint in vanished:
            if endpoint.started is True or endpoint.node_id not in state.nodes:
                lost.add((endpoint.network_id, endpoint.addr))
            else:
                undecided.append(endpoint)
        self._unready = {key: endpoint for key, endpoint in state.endpoints.items() if not endpoint.ready}
        self._undecided, self._synced = undecided, state.synced
        return lost
