"""Carries out ``network update`` and ``network refused``. The hosts keep the records of refused packets, and the
leader only merges them.
"""

from collections.abc import Iterable, Mapping, Sequence

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.isolation_options import parse_mode, parse_shared
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.nodes.isolation_support import why_no_isolation
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.text import abridged
from pyswarm.common.types import Network, User, timestamp
from pyswarm.common.types.network import Party
from pyswarm.common.types.refusals import HostRefusal, HostRefusals, IsolationOrder, Refusal, RefusalReport
from pyswarm.manager.access.users import callers_view, require_caller, require_owner
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.context import ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.resources.allocator.isolation import find_party, with_isolation
from pyswarm.proto.control import calls
from pyswarm.proto.queries import ISOLATE_NETWORK, LIST_REFUSALS
from pyswarm.proto.v1 import control_pb2 as pb

#: The time that a node gets, in addition to a query's usual timeout, to receive and apply a network's settings.
EXTRA_S = 10.0


class NetworkIsolationControl(ControlHandlers):
    """Handles the calls that change a network's isolation and list its refusals. Runs on the leader only."""

    @handles(calls.UPDATE_NETWORK)
    async def update(self, request: pb.UpdateNetworkRequest, _context: HandlerContext) -> pb.WarningsReply:
        """Stores a network's isolation, and waits until the hosts of its containers apply it. Raises
        FailedPrecondition if a host that is up has not done so.
        """
        mode = parse_mode(request.isolate) if request.isolate else None
        shared = parse_shared(request.shared) if request.replaces_shared else None
        added, removed = parse_shared(request.shared_add), parse_shared(request.shared_rm)

        def build(tx: Transaction) -> Network:
            visible = callers_view(tx.view)
            network = visible.networks.find(request.ref)
            require_owner(require_caller(tx.view, ORIGIN.get()), network, tx.view)
            new = with_isolation(tx.view, visible, network, mode=mode, shared=shared, added=added, removed=removed)
            if new != network:
                tx.update(new)
            return new

        await self._raft.read_barrier()
        network = await self._store.update(build, reason="network update")
        warnings = _advice(callers_view(self._store.view), network, added)
        return pb.WarningsReply(warnings=[*warnings, *await self._confirm(network)])

    async def _confirm(self, network: Network) -> list[str]:
        """Has the hosts of a network's containers apply its settings, and returns a warning if some are down."""
        view = self._store.view
        tasks = (task for task in view.tasks.by_network(network.id) if not task.status.state.ended)
        hosts = (view.nodes.get(node_id) for node_id in {task.node_id for task in tasks if task.is_placed})
        nodes = {node.id: node for node in hosts if node is not None}
        away = sorted(node.display_name for node in nodes.values() if node.status.is_away)
        order = IsolationOrder(network.id, network.isolation)
        asked = {node.id: order for node in nodes.values() if not node.status.is_away}
        if network.isolation.mode is IsolationMode.OFF:
            asked = {node_id: order for node_id in asked if not why_no_isolation(nodes[node_id].description)}
        answers = await self._queries.ask_all(ISOLATE_NETWORK, asked, EXTRA_S)
        if failed := sorted(
            f"{nodes[node_id].display_name} ({error})" for node_id, error in answers.failed.items()
        ):
            mode = option("--isolate", network.isolation.mode.value)
            again = quoted_command("pyswarm network update", network.spec.name, mode)
            raise FailedPrecondition(
                f"the settings of network {network.spec.name} are stored, but not yet in effect on "
                f"{abridged(failed, 3)}: {again} checks again"
            )
        return [f"containers on {abridged(away)} keep the former settings until their node is up"] if away else []

    @handles(calls.LIST_REFUSALS)
    async def refusals(self, request: pb.CheckNetworksRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Returns what the hosts have refused on the named networks, or on all isolated networks that the caller
        sees. Raises NotFound for a network that the caller does not see.
        """
        await self._raft.read_barrier()
        view = self._store.view
        user, visible = require_caller(view, ORIGIN.get()), callers_view(view)
        named = [visible.networks.find(ref) for ref in request.networks]
        networks = [n for n in named or visible.networks.values() if n.isolation.mode is not IsolationMode.OFF]
        warnings = [
            f"network {n.spec.name} is not isolated, so nothing is recorded" for n in named if n not in networks
        ]
        nodes = {node.id: node for node in view.nodes.values() if not why_no_isolation(node.description)}
        asked = {node_id: [network.id for network in networks] for node_id in nodes if networks}
        answers = await self._queries.ask_all(LIST_REFUSALS, asked)
        if silent := sorted(nodes[node_id].display_name for node_id in answers.failed):
            warnings.append(
                f"the list lacks the packets of containers on {abridged(silent)}, which did not answer"
            )
        records = {view.nodes.ref_of(node_id): reply for node_id, reply in answers.replies.items()}
        warnings += _overflows(records)
        refusals = merged(
            networks, [r for reply in answers.replies.values() for r in reply], user, self._clock.now()
        )
        return object_reply(RefusalReport(refusals, tuple(warnings)))


def _advice(visible: View, network: Network, added: Iterable[str]) -> list[str]:
    """Returns warnings about settings that are probably not what the user has meant."""
    warnings = []
    for party in network.isolation.shared:
        if party.name in added and find_party(visible, network, party.name) is None:
            where = f"in the stack {party.stack}" if party.stack else "outside of any stack"
            warnings.append(f"no service {party.name} exists yet: it is shared once it is created {where}")
    if network.isolation.mode is IsolationMode.ON and not network.isolation.shared:
        warnings.append(
            f"network {network.spec.name} has no shared service, so a proxy on it reaches only its own project"
        )
    return warnings


def _overflows(records: Mapping[str, Sequence[HostRefusals]]) -> list[str]:
    hosts = sorted(host for host, of_host in records.items() if any(record.has_overflowed for record in of_host))
    return [f"the list is incomplete, as the record on {abridged(hosts)} has overflowed"] if hosts else []


def merged(
    networks: Iterable[Network], records: Iterable[HostRefusals], user: User | None, now_s: float
) -> tuple[Refusal, ...]:
    """Merges the hosts' records into one sorted list.

    Pairs with a service that has been shared since are left out. A user who is limited to certain stacks gets only
    the pairs with a service of those stacks, and no other service's name.
    """
    by_id = {network.id: network for network in networks}
    lines: dict[tuple[str, str, str, str, str, int], list[HostRefusal]] = {}
    for record in records:
        if (network := by_id.get(record.network_id)) is None:
            continue
        for found in record.refusals:
            source, target = _shown_name(found.source, user), _shown_name(found.target, user)
            if (source or target) and {found.source, found.target}.isdisjoint(network.isolation.shared):
                key = network.spec.name, network.isolation.mode.value, source, target, found.protocol, found.port
                lines.setdefault(key, []).append(found)
    return tuple(
        Refusal(*key, sum(r.packets for r in of_hosts), timestamp(now_s - min(r.age_s for r in of_hosts)))
        for key, of_hosts in sorted(lines.items())
    )


def _shown_name(party: Party, user: User | None) -> str:
    return party.name if user is None or not user.stacks or party.stack in user.stacks else ""
