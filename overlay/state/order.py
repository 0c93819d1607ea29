"""Decides in which order a host adds new tasks and removes ended tasks.

DNS names with virtual IPs follow the state in etcd independently of the forwarding entries (FDB and neighbours). A
client that is sent to a task without forwarding entries gets no answer to its ARP request, and after three seconds
"no route to host". Hence two rules:

- A ready task's forwarding entries are made before names and virtual IPs lead to the task. If making the entries
  fails, the names do not wait for a retry.
- The entries are removed only after names and virtual IPs have stopped leading to the task, unless another task
  has taken its address or its network is gone.
"""

from collections.abc import Collection

import msgspec

from pyswarm.overlay.etcd.model import EndpointEntry, OverlayState

Endpoints = dict[tuple[str, str], EndpointEntry]


def lacks_entries(state: OverlayState, entries_made: OverlayState | None, network_ids: Collection[str]) -> bool:
    """Returns whether ``state`` has a ready task on one of these networks whose FDB and neighbour entries on this
    host are missing or outdated. ``entries_made`` is the state from which the present entries were made.
    """
    have = {} if entries_made is None else entries_made.endpoints
    for key, endpoint in state.endpoints.items():
        known = have.get(key)
        # States share the entries that did not change.
        if known is endpoint or not endpoint.ready or endpoint.network_id not in network_ids:
            continue
        if known is None or _location(known) != _location(endpoint):
            return True
    return False


def with_still_named(state: OverlayState, named: OverlayState | None) -> OverlayState:
    """Returns ``state`` plus the ended tasks to which DNS names and virtual IPs still lead, so that these tasks
    keep their FDB and neighbour entries.

    ``named`` is the state from which the names were made. The tasks are added as not ready, and not at all if
    another task has their address by now or their network is gone. Returns the same object if nothing is added.
    """
    if named is None or named.endpoints is state.endpoints:
        return state
    gone = {
        key: endpoint
        for key, endpoint in named.endpoints.items()
        if endpoint.ready and key not in state.endpoints and endpoint.network_id in state.networks
    }
    if not gone:
        return state
    taken = {(endpoint.network_id, endpoint.addr) for endpoint in state.endpoints.values()}
    kept = {
        key: msgspec.structs.replace(endpoint, ready=False)
        for key, endpoint in gone.items()
        if (endpoint.network_id, endpoint.addr) not in taken
    }
    return msgspec.structs.replace(state, endpoints=state.endpoints | kept) if kept else state


def split_away(state: OverlayState) -> tuple[OverlayState, Endpoints]:
    """Returns the state without the endpoints of hosts that have stopped reporting to the leader, and those
    endpoints. Such endpoints only get FDB and neighbour entries, and no new clients.
    """
    away = {key: endpoint for key, endpoint in state.endpoints.items() if endpoint.away is True}
    if not away:
        return state, away
    reporting = {key: endpoint for key, endpoint in state.endpoints.items() if key not in away}
    return msgspec.structs.replace(state, endpoints=reporting), away


def with_away(state: OverlayState | None, away: Endpoints) -> OverlayState | None:
    """Returns the state with the endpoints in ``away`` added again. These are the containers of hosts that have
    stopped reporting to the leader, which `split_away` had taken out.
    """
    if state is None or not away:
        return state
    return msgspec.structs.replace(state, endpoints=away | state.endpoints)


class UpdateOrder:
    """Remembers from which desired states this host's FDB and neighbour entries and its DNS names were last made.
    That tells whether a task's entries have to be made before its names, or kept until its names are gone.
    """

    def __init__(self) -> None:
        self._entries_state: OverlayState | None = None  # what forwarding entries were made from
        self._named_state: OverlayState | None = None  # what names and virtual IPs were made from
        self._kept = False  # there are entries for ended tasks that names may still lead to

    def lacks_entries(self, state: OverlayState, network_ids: Collection[str]) -> bool:
        """Returns whether ``state`` has a ready task on one of these networks whose FDB and neighbour entries on
        this host are missing or outdated.
        """
        return lacks_entries(state, self._entries_state, network_ids)

    def state_for_entries(self, state: OverlayState | None) -> OverlayState | None:
        """Returns the state from which FDB and neighbour entries are to be made: the newest ``state``, plus the
        ended tasks to which DNS names and virtual IPs still lead.
        """
        want = None if state is None else with_still_named(state, self._named_state)
        self._kept = want is not state
        return want

    def entries_made(self, state: OverlayState | None) -> None:
        """Records that the FDB and neighbour entries of all networks on this host were made from ``state``."""
        self._entries_state = state

    def named(self, state: OverlayState) -> bool:
        """Records that DNS names and virtual IPs now reflect ``state``. Returns whether FDB and neighbour entries
        of ended tasks were kept for the old names, and so can be removed now.
        """
        self._named_state = state
        return self._kept


def _location(endpoint: EndpointEntry) -> tuple[str, str, str]:
    return endpoint.addr, endpoint.mac, endpoint.node_id
