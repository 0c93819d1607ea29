"""Gathers the facts that are needed to work out what would happen if a host were lost, and that the store does not
have: DNS records, and the paths and volumes on each node.
"""

import asyncio
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress

from pyswarm.common.docker.templates import has_template
from pyswarm.common.nodes.public_addrs import known_addrs
from pyswarm.common.types import NodeState
from pyswarm.common.types.hosts import PathInfo, PathState
from pyswarm.common.types.volume import VolumeQuery
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.outdated import outdated_copies
from pyswarm.manager.resources.volume_records.presence import ask_about_paths
from pyswarm.manager.volume_data.operations.steps import unfinished
from pyswarm.manager.volume_data.recovery.host_loss import HostLossFacts, bind_sources, devices
from pyswarm.proto.queries import INSPECT_BINDS, LIST_VOLUMES

#: Returns the addresses of a DNS name, or an empty set if the name has no record.
Resolve = Callable[[str], Awaitable[frozenset[str]]]

#: The timeout for asking the nodes about their volumes, or about the sources of bind mounts and devices, and for
#: all DNS lookups together. A node or name that does not answer in time keeps its last answer.
_TIMEOUT_S = 2.0
#: The timeout while a user waits. Users ask for the status when a host has just died, and must not wait for that
#: host.
_BRIEF_TIMEOUT_S = 0.3
_MAX_PATHS = 1000


async def ipv4_addresses(name: str) -> frozenset[str]:
    """Returns the IPv4 addresses of a DNS name from the host's resolver, or an empty set if the lookup fails."""
    try:
        loop = asyncio.get_running_loop()
        found = await loop.getaddrinfo(name, None, family=socket.AF_INET, type=socket.SOCK_STREAM)
    except OSError:
        return frozenset()
    return frozenset(str(address[0]) for *_, address in found)


class FactFinder:
    """Asks the nodes and DNS for the facts that are needed to work out what would happen if a host were lost, such
    as which paths and volumes each node has. It keeps the last answers.

    Only the leader may ask. On another manager, the methods that ask the nodes may raise NotLeader.
    """

    def __init__(
        self,
        store: Store,
        queries: QueryBroker,
        is_reachable: Callable[[str], bool],
        resolve: Resolve | None,
        stored_images: Callable[[], frozenset[str]] = frozenset,
    ) -> None:
        self._store = store
        self._queries = queries
        self._is_reachable = is_reachable
        self._resolve = resolve
        self._stored_images = stored_images
        self._missing_paths: dict[str, frozenset[str]] = {}
        self._stray_ids: dict[str, set[str]] = {}
        self._path_infos: dict[str, PathInfo] = {}
        #: The addresses of each domain. The domain that was looked up longest ago comes first.
        self._addresses: dict[str, frozenset[str]] = {}

    def facts(self) -> HostLossFacts:
        """Returns the facts for working out what the loss of a host would cost, such as which paths each node
        lacks and which domains resolve to one host only. They come from the last answers and the present nodes,
        without asking anybody.
        """
        view = self._store.view
        # A host that has joined again has the address of its old node, so the newest node wins.
        nodes = sorted(view.nodes.values(), key=lambda node: node.created_at)
        owners = {addr: node.id for node in nodes for addr in known_addrs(node)}
        hosts = {name: {owners.get(addr, "") for addr in found} for name, found in self._addresses.items()}
        return HostLossFacts(
            missing_paths=self._missing_paths,
            # An address of no node may be that of a load balancer.
            domain_hosts={name: min(ids) for name, ids in hosts.items() if len(ids) == 1 and "" not in ids},
            unreachable=frozenset(node.id for node in view.nodes.managers() if not self._is_reachable(node.id)),
            stored_images=self._stored_images(),
            stray_ids=frozenset().union(*self._stray_ids.values()),
            path_infos=self._path_infos,
        )

    async def refresh(self) -> None:
        """Asks the nodes again about their paths and volumes, and looks up the services' domains again."""
        await asyncio.gather(self._ask_missing_paths(), self.ask_volumes())
        if self._resolve is not None:
            await self._resolve_domains(self._resolve)

    async def ask_volumes(self) -> None:
        """Asks the nodes again which volumes they have under the names of the swarm's volumes, and what they have
        at the recorded paths.
        """
        await asyncio.gather(self._ask_strays(), self.ask_recorded_paths())

    def lacks_path_reports(self) -> bool:
        """Returns whether any node that is up has not yet reported on one of the recorded paths."""
        view = self._store.view
        paths = _recorded_paths(view)
        for node in view.nodes.values():
            can_answer = node.status.state is not NodeState.UNKNOWN and not node.status.is_away
            if can_answer and any(volume_id(node.id, path) not in self._path_infos for path in paths):
                return True
        return False

    async def ask_recorded_paths(self) -> None:
        """Asks the nodes again what they have at the recorded paths.

        If a node does not answer, its earlier answer is dropped, so that no plan for a failover counts on that
        node.
        """
        view = self._store.view
        node_ids = {node.id for node in view.nodes.values()}
        self._path_infos = await ask_about_paths(self._queries, view, _recorded_paths(view), node_ids)

    async def ask_recorded_paths_briefly(self) -> None:
        """Asks the nodes, with a very short timeout, what they have at the recorded paths. A node that does not
        answer in time keeps its last answer.
        """
        view = self._store.view
        node_ids = {node.id for node in view.nodes.values()}
        reports = await ask_about_paths(self._queries, view, _recorded_paths(view), node_ids, _BRIEF_TIMEOUT_S)
        self._path_infos = self._path_infos | reports

    async def _ask_strays(self) -> None:
        """Asks the nodes for their stray volumes: volumes that have the name of one of the swarm's volumes, but
        that the store does not account for.
        """
        view = self._store.view
        if not view.volumes:
            self._stray_ids = {}
            return
        before = _accounted_for(view)
        requests = {node.id: VolumeQuery() for node in view.nodes.values() if not node.status.is_away}
        answers = await self._queries.ask_all(LIST_VOLUMES, requests, at_most_s=_TIMEOUT_S)
        view = self._store.view
        # An answer may be from any moment of the query, so a volume is known if the store had it before or after.
        known, names = before | _accounted_for(view), {volume.spec.name for volume in view.volumes.values()}
        standby_ids = {
            volume_id(volume.replication.any_standby_id, volume.spec.name) for volume in view.volumes.values()
        }
        self._stray_ids = {key: ids for key, ids in self._stray_ids.items() if key in requests}
        for node_id, listed in answers.replies.items():
            found = {volume_id(node_id, volume.name): volume for volume in listed if volume.name in names}
            # A standby has a size, and is listed if it is synchronous or a failover has just promoted it.
            self._stray_ids[node_id] = {
                key for key in found.keys() - known if key not in standby_ids or found[key].usage is None
            }

    async def _ask_missing_paths(self) -> None:
        """Asks the nodes which of the services' bind mount sources and devices they lack. Global services, and
        paths with templates, are left out.
        """
        view = self._store.view
        services = (service for service in view.services.values() if not service.spec.mode.is_global)
        needed = (path for service in services for path in (*bind_sources(service), *devices(service)))
        sources = {path for path in needed if not has_template(path)}
        paths = sorted(sources)[:_MAX_PATHS]
        missing = {key: known for key, known in self._missing_paths.items() if paths and key in view.nodes}
        if paths:
            requests = {node.id: paths for node in view.nodes.values() if not node.status.is_away}
            answers = await self._queries.ask_all(INSPECT_BINDS, requests, at_most_s=_TIMEOUT_S)
            for node_id, states in answers.replies.items():
                pairs = zip(paths, states, strict=False)
                missing[node_id] = frozenset(path for path, state in pairs if state is PathState.MISSING)
        self._missing_paths = missing

    async def _resolve_domains(self, resolve: Resolve) -> None:
        """Looks up the addresses of the services' domains, for as many domains as the timeout allows.

        The lookups run one at a time, because each takes one of the few threads that all lookups of the manager
        share.
        """
        names = {
            domain.name for service in self._store.view.services.values() for domain in service.endpoint.domains
        }
        known = {name: found for name, found in self._addresses.items() if name in names}
        self._addresses = dict.fromkeys(sorted(names - known.keys()), frozenset[str]()) | known
        with suppress(TimeoutError):
            async with asyncio.timeout(_TIMEOUT_S):
                for name in list(self._addresses):
                    # The name moves to the end before its lookup, so that a lookup that hangs does not hold up the
                    # other names again.
                    self._addresses[name] = self._addresses.pop(name, frozenset())
                    found = await resolve(name)
                    self._addresses[name] = found


def _recorded_paths(view: View) -> list[str]:
    return sorted({volume.spec.name for volume in view.volumes.values() if is_path(volume.spec.name)})


def _accounted_for(view: View) -> set[str]:
    """Returns the IDs of the volumes that the store accounts for: recorded volumes whose restore has not failed,
    the outdated data that failovers and moves have left on former nodes, and the volumes of unfinished operations
    such as moves.
    """
    stored = (volume.id for volume in view.volumes.values() if not Dataset(volume).has_failed_restore)
    outdated = (volume_id(copy.node_id, volume.spec.name) for volume, copy in outdated_copies(view))
    return {*stored, *outdated, *(locked_id for op in unfinished(view) for locked_id in op.spec.volumes)}
