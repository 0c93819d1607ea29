"""Asks the nodes for the facts that the status needs and the store does not have.

These include which probes (test packets) between nodes fail and why, what the nodes' firewalls block, how full
volumes are, which data the nodes have kept after a failover, and which containers still use outdated data.
"""

from collections.abc import Iterator, Mapping, Sequence, Set
from datetime import datetime, timedelta
from itertools import islice
from typing import TypeVar

import msgspec

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.text import one_line
from pyswarm.common.types import EPOCH, Node, NodeState, VolumeInfo, VolumeQuery, paths, timestamp
from pyswarm.common.types.volume import ForeignUse, VolumeUsage
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.monitoring.status.host_networks import host_network_problems
from pyswarm.manager.monitoring.status.tunnels import FailedPath
from pyswarm.manager.monitoring.status.volumes import nearly_full
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.nodes.queries.broker import NodeUnreachable
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.outdated import outdated_copies
from pyswarm.manager.resources.volume_records.unsent_copies import listed_unsent, paths_in_place
from pyswarm.proto.queries import FOREIGN_USE, KEEPER_FAULT, LIST_VOLUMES, NETWORK_PATHS

T = TypeVar("T")

#: How many nodes are asked about their network in one round, taking turns. Each node probes all other nodes, so a
#: few are enough to find a host that is cut off. Up to as many again are asked because of the last round's
#: failures, and as many again because probes to them fail now. The same limit applies to the nodes that list their
#: volumes.
SAMPLE_NODES = 20
#: For how long failed probes are ignored after a node became ready, or its network was repaired. Hosts probe every
#: 30 s, so their results may be from before that.
_SETTLE_TIME = timedelta(seconds=45)
#: The same for the probes of a node that has just joined. That node has no earlier results, and repeats its first
#: probes every few seconds.
_JOIN_TIME = timedelta(seconds=15)
#: For this long after a node is back, it is due to be asked for unsent volumes in each round, because it sets
#: outdated volumes aside soon after its return. From then on it is due at this interval, or in each round while it
#: has such volumes.
_UNSENT_TIME = timedelta(minutes=2)
#: For at most this long after a node is back, the status waits for the node to set its outdated volumes aside,
#: and to report its outdated paths.
_RENAMING_TIME = timedelta(minutes=1)
_TIMEOUT_S = 3.0
_MAX_ERROR_CHARS = 200
_MAC_CHARS = 17
#: A host probes at most this many tasks in a round.
_MAX_SILENT = 200


class NodeObserver:
    """Asks the nodes in rounds about their network faults and volumes, and keeps the last results for the status.

    A node that is away or does not answer keeps its last results. Only the leader calls ``observe``, which may
    raise NotLeader.
    """

    def __init__(self, store: Store, queries: QueryBroker, clock: Clock) -> None:
        self._store = store
        self._queries = queries
        self._clock = clock
        self._next = 0
        self.failed_paths: list[FailedPath] = []
        #: What each node's firewall blocks, and the faults of each node's own network, by node ID.
        self.firewall_faults: dict[str, str] = {}
        self.host_networks: dict[str, paths.HostNetwork] = {}
        #: The tasks that each node's probes cannot reach, by node ID.
        self._silent_ids: dict[str, tuple[str, ...]] = {}
        #: When a fault in ``host_networks`` last explained a node's failing probes.
        self._explained_at: dict[str, datetime] = {}
        self.usages: dict[str, VolumeUsage] = {}
        #: Each node's copies that are unsheltered, or whose name is taken, by node ID.
        self.exposed: dict[str, list[VolumeInfo]] = {}
        #: Each node's volumes with unsent data, and when it was last asked for them, by node ID.
        self.unsent: dict[str, list[VolumeInfo]] = {}
        self._listed_at: dict[str, datetime] = {}
        #: The nodes that had no volume left to set aside when they were last asked.
        self._renamed_ids: set[str] = set()
        #: Who uses each outdated copy, by the id of its node and by its name.
        self.outdated_uses: Mapping[str, Mapping[str, ForeignUse]] = {}
        #: Why the keeper of each node's volumes cannot start, by node ID.
        self.keeper_faults: dict[str, str] = {}

    def forget(self) -> None:
        """Drops all that the nodes have reported about their networks and volumes. Call it while this manager does
        not lead, as it then cannot keep the results current.
        """
        self.failed_paths, self.firewall_faults, self.usages = [], {}, {}
        self.host_networks, self._explained_at, self.keeper_faults = {}, {}, {}
        self.unsent, self.exposed, self._listed_at, self.outdated_uses = {}, {}, {}, {}
        self._renamed_ids, self._silent_ids = set(), {}

    def silent_tasks(self) -> dict[str, list[str]]:
        """Returns the IDs of the nodes whose probes cannot reach a task, by the task's ID."""
        found: dict[str, list[str]] = {}
        for node_id, task_ids in self._silent_ids.items():
            for task_id in task_ids:
                found.setdefault(task_id, []).append(node_id)
        return found

    def renaming_ids(self, reported_ids: Set[str]) -> set[str]:
        """Returns the nodes that have just come back, and of whose unsent data only a part may be known.
        ``reported_ids`` are the volume IDs of the host paths about which their nodes have answered.
        """
        now, view = timestamp(self._clock.now()), self._store.view
        return {
            node.id
            for node in view.nodes.values()
            if abs(now - (node.status.since or EPOCH)) < _RENAMING_TIME and not node.status.is_away
            if node.id not in self._renamed_ids
            or any(copy.source.id not in reported_ids for copy in paths_in_place(view, node.id))
        }

    async def observe(self) -> None:
        """Asks the nodes once for the facts that the status needs, and keeps the results: which of their probes to
        other nodes fail, how full their nearly full volumes are, which volumes they have set aside with writes
        that a failover left behind, which containers still use outdated data, and which keepers cannot start.
        """
        self.failed_paths = await self._ask_failed_paths()
        self.usages = await self._ask_usages()
        await self._ask_unsent()
        self.outdated_uses = await self._ask_outdated_uses()
        self.keeper_faults = await self._ask_keeper_faults()

    async def _ask_keeper_faults(self) -> dict[str, str]:
        """Asks the nodes whose turn it is, and those with a fault."""
        node_ids = [node.id for node in self._store.view.nodes.values() if node.status.state is NodeState.READY]
        if not node_ids:
            return self.keeper_faults
        faulty_ids = filter(self.keeper_faults.__contains__, node_ids)
        requests = dict.fromkeys([*self._in_turn(node_ids), *islice(faulty_ids, SAMPLE_NODES)])
        answers = await self._queries.ask_all(KEEPER_FAULT, requests, at_most_s=_TIMEOUT_S)
        faults = self._of_members({**self.keeper_faults, **answers.replies})
        return {node_id: one_line(fault, 2 * _MAX_ERROR_CHARS) for node_id, fault in faults.items()}

    def _of_members(self, by_node_id: Mapping[str, T]) -> dict[str, T]:
        """Returns the results that are not empty, and whose nodes are still in the swarm."""
        nodes = self._store.view.nodes
        return {node_id: found for node_id, found in by_node_id.items() if found and node_id in nodes}

    def _in_turn(self, node_ids: list[str]) -> list[str]:
        """Returns those of the nodes whose turn it is to be asked."""
        start = self._next % len(node_ids)
        return (node_ids[start:] + node_ids[:start])[:SAMPLE_NODES]

    async def _ask_outdated_uses(self) -> Mapping[str, Mapping[str, ForeignUse]]:
        view = self._store.view
        requests: dict[str, list[str]] = {}
        for volume, copy in outdated_copies(view):
            requests.setdefault(copy.node_id, []).append(volume.spec.name)
        known = {node_id: uses for node_id, uses in self.outdated_uses.items() if node_id in requests}
        requests = {node_id: names for node_id, names in requests.items() if not is_gone(view, node_id)}
        return {**known, **(await self._queries.ask_all(FOREIGN_USE, requests, at_most_s=_TIMEOUT_S)).replies}

    async def _ask_failed_paths(self) -> list[FailedPath]:
        """Asks a sample of the nodes for the results of their probes to the other nodes, and returns the failing
        network paths that no other fault explains. Also notes the faults of firewalls and host networks, and the
        silent tasks, that the nodes report.
        """
        ready = [node for node in self._store.view.nodes.values() if node.status.state is NodeState.READY]
        now = timestamp(self._clock.now())
        settled = {node.mesh_index: node for node in ready if now - _ready_since(node) > _SETTLE_TIME}
        ready_ids = [node.id for node in ready]
        self._keep_faults_of(ready_ids)
        if not ready_ids:
            return []
        asked_ids = self._next_sample(ready_ids)
        answers = await self._queries.ask_all(NETWORK_PATHS, dict.fromkeys(asked_ids), at_most_s=_TIMEOUT_S)
        reports = answers.replies
        self._note_firewalls(reports)
        silent_ids = self._silent_ids | {
            node_id: r.silent_task_ids[:_MAX_SILENT] for node_id, r in reports.items()
        }
        self._silent_ids = {node.id: silent_ids[node.id] for node in settled.values() if silent_ids.get(node.id)}
        failed: list[FailedPath] = []
        for node in ready:
            if node.id in reports:
                targets = settled if node.mesh_index in settled else _targets_of_new_node(node, ready, now)
                failed += _failed_paths_from(node.id, reports[node.id], targets)
        # A host that has just died fails its probes before it counts as down, so the other end has to answer too.
        other_ends = dict.fromkeys(path.target for path in failed if path.target not in asked_ids)
        more = await self._queries.ask_all(
            NETWORK_PATHS, dict(islice(other_ends.items(), SAMPLE_NODES)), at_most_s=_TIMEOUT_S
        )
        alive_ids = {*answers.replies, *more.replies}
        for node_id, error in (answers.failed | more.failed).items():
            if not isinstance(error, NodeUnreachable):
                alive_ids.add(node_id)
        explained = self._note_host_networks({**reports, **more.replies})
        return [
            path
            for path in failed
            if path.target in alive_ids and explained.isdisjoint((path.source, path.target))
        ]

    def _keep_faults_of(self, node_ids: Sequence[str]) -> None:
        """Forgets the faults of the firewalls and host networks of all nodes except these. The fault of a saved
        ruleset is kept, because it outlasts a reboot.
        """
        faults, networks = self.firewall_faults, self._of_members(self.host_networks)
        self.firewall_faults = {node_id: faults[node_id] for node_id in node_ids if node_id in faults}
        self.host_networks = {
            node_id: paths.HostNetwork(unloadable_ruleset=network.unloadable_ruleset)
            for node_id, network in networks.items()
            if network.unloadable_ruleset
        } | {node_id: networks[node_id] for node_id in node_ids if node_id in networks}

    def _next_sample(self, ready_ids: list[str]) -> tuple[str, ...]:
        """Returns the IDs of the nodes to ask about their network in this round: the ready nodes whose turn it is,
        and nodes that were part of a fault in the last round. Each call moves the turn on.
        """
        in_turn = self._in_turn(ready_ids)
        self._next += SAMPLE_NODES
        path_ends = [end for path in self.failed_paths for end in (path.target, path.source)]
        suspects = dict.fromkeys([*self.host_networks, *path_ends, *self.firewall_faults, *self._silent_ids])
        return (*in_turn, *islice(suspects, SAMPLE_NODES))

    def _note_host_networks(self, reports: Mapping[str, paths.ProbedPaths]) -> set[str]:
        """Records the faults of the hosts' own networks, such as a duplicate address, from the nodes' ``reports``.
        Returns the IDs of the nodes whose failing probes such a fault explains, or has explained until lately.
        """
        for node_id, report in reports.items():
            self.host_networks.pop(node_id, None)
            if report.host.has_fault:
                mac = one_line(report.host.rival_mac, _MAC_CHARS)
                self.host_networks[node_id] = msgspec.structs.replace(report.host, rival_mac=mac)
        now = timestamp(self._clock.now())
        self._explained_at = {node_id: at for node_id, at in self._explained_at.items() if now - at < _SETTLE_TIME}
        for node_ids, _ in host_network_problems(self._store.view, self.host_networks):
            self._explained_at |= dict.fromkeys(node_ids, now)
        return set(self._explained_at)

    def _note_firewalls(self, reports: Mapping[str, paths.ProbedPaths]) -> None:
        for node_id, report in reports.items():
            self.firewall_faults.pop(node_id, None)
            if report.firewall_faults:
                self.firewall_faults[node_id] = one_line("; ".join(report.firewall_faults), 2 * _MAX_ERROR_CHARS)

    async def _ask_usages(self) -> dict[str, VolumeUsage]:
        full = list(nearly_full(self._store.view))
        node_ids = dict.fromkeys(node.id for node, _ in full if not node.status.is_away)
        requests = dict.fromkeys(islice(node_ids, SAMPLE_NODES), VolumeQuery())
        answers = await self._queries.ask_all(LIST_VOLUMES, requests, at_most_s=_TIMEOUT_S)
        usages = {volume.id: self.usages[volume.id] for _, volume in full if volume.id in self.usages}
        for node_id, listed in answers.replies.items():
            usages |= {
                volume_id(node_id, volume.name): volume.usage for volume in listed if volume.usage is not None
            }
        return usages

    async def _ask_unsent(self) -> None:
        view, now = self._store.view, timestamp(self._clock.now())
        up = {node.id: node for node in view.nodes.values() if view.volumes and not node.status.is_away}
        self._listed_at = {node_id: self._listed_at.get(node_id, EPOCH) for node_id in up}
        due = [
            node_id
            for node_id, node in up.items()
            if node_id in self.unsent
            or node_id in self.exposed
            or abs(now - self._listed_at[node_id]) >= _UNSENT_TIME
            or now - (node.status.since or node.created_at) < _UNSENT_TIME
        ]
        requests = dict.fromkeys(sorted(due, key=self._listed_at.__getitem__)[:SAMPLE_NODES], VolumeQuery())
        self._listed_at |= dict.fromkeys(requests, now)
        named = (volume for volume in view.volumes.values() if not is_path(volume.spec.name))
        with_outdated = {copy.node_id for volume in named for copy in volume.outdated}
        answers = await self._queries.ask_all(LIST_VOLUMES, requests, at_most_s=_TIMEOUT_S)
        for node_id, listed in answers.replies.items():
            self.unsent[node_id] = listed_unsent(view, node_id, listed)
            self.exposed[node_id] = [info for info in listed if info.is_unsheltered or info.is_name_taken]
        self._renamed_ids = set(filter(view.nodes.get, self._renamed_ids.union(answers.replies) - with_outdated))
        self.exposed, self.unsent = (
            self._of_members(found if view.volumes else {}) for found in (self.exposed, self.unsent)
        )


def _ready_since(node: Node) -> datetime:
    return node.status.since or node.created_at


def _targets_of_new_node(node: Node, ready: Sequence[Node], now: datetime) -> dict[int, Node]:
    """Returns, by mesh index, the nodes that had to answer the probes of a node that has just become ready. These
    are the nodes that were ready before it, provided that it has just joined, and has had the time to probe.
    """
    since = _ready_since(node)
    if since - node.created_at > _JOIN_TIME or now - since <= _JOIN_TIME:
        return {}
    return {other.mesh_index: other for other in ready if _ready_since(other) <= since}


def _failed_paths_from(
    node_id: str, probed: paths.ProbedPaths, by_mesh_index: Mapping[int, Node]
) -> Iterator[FailedPath]:
    """Yields the network paths from the node ``node_id`` on which its last probes have failed. ``probed`` is its
    report. ``by_mesh_index`` has the other ends to consider, by each host's number in the routing mesh.
    """
    # Without a transport nothing was sent, as the other host is not in the mesh yet.
    failing = {
        number: msgspec.structs.replace(kind, error=one_line(kind.error, _MAX_ERROR_CHARS))
        for number, kind in enumerate(probed.kinds[: paths.MAX_KINDS], 1)
        if kind.error and kind.transports
    }
    if not failing:
        return
    for index, node in by_mesh_index.items():
        if index < len(probed.to) and probed.to[index] in failing and node.id != node_id:
            yield FailedPath(node_id, node.id, failing[probed.to[index]])
