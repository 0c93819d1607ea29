"""Decides on a network's isolation: its mode, and the services that it shares. Pure.

- Routed networks cannot be isolated, as their hosts deliver by IP address, and the filter goes by MAC. Nor can the
  ingress network, which carries only published ports.
- The mode becomes stricter only while every node can filter.
- A shared service is listed with its stack. That is the stack of the service that has the name when it is added.
  If there is none yet, the name has to tell the stack.
"""

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from pyswarm.common.docker.isolation_options import (
    ISOLATE_OPTION,
    SHARED_OPTION,
    asked_mode,
    asked_shared,
    parse_shared,
)
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound
from pyswarm.common.ids import refers_to
from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.nodes.isolation_support import why_no_isolation
from pyswarm.common.text import abridged
from pyswarm.common.types import Network, NetworkTransport, Node, NodeState
from pyswarm.common.types.network import NetworkIsolation, Party
from pyswarm.manager.consensus.state.view import View

_STRICTNESS = (IsolationMode.OFF, IsolationMode.REPORT, IsolationMode.ON)


def with_isolation(
    view: View,
    visible: View,
    network: Network,
    *,
    mode: IsolationMode | None = None,
    shared: Collection[str] | None = None,
    added: Collection[str] = (),
    removed: Collection[str] = (),
) -> Network:
    """Returns the network with another isolation. ``mode`` and ``shared`` replace the present settings unless they
    are None, and ``added`` and ``removed`` then change the list of shared services. ``visible`` is the part of
    ``view`` that the caller sees.

    Raises InvalidArgument if the network cannot be isolated or a name is wrong, NotFound if a name does not tell
    its stack, and FailedPrecondition if a node cannot filter.
    """
    present = {party.name: party for party in network.isolation.shared}
    removed = {name for ref in removed for name in _entries_of(visible, network, ref)}
    added = {_own_name(visible, network, ref) for ref in added}
    if shared is not None:
        shared = {_own_name(visible, network, ref) for ref in shared}
    if unknown := sorted(set(removed) - present.keys()):
        raise InvalidArgument(f"network {network.spec.name} does not share {abridged(unknown)}")
    names = parse_shared({*(present if shared is None else shared), *added} - set(removed))
    parties = []
    for name in names:
        # A deployment keeps the stack of a listed name, as another stack may have taken the name since.
        found = find_party(visible, network, name) if name in added or name not in present else None
        parties.append(found or present.get(name) or _expected_party(network, name))
    isolation = NetworkIsolation(mode=mode or network.isolation.mode, shared=tuple(parties))
    if isolation != NetworkIsolation():
        _require_isolable(network)
    if _STRICTNESS.index(isolation.mode) > _STRICTNESS.index(network.isolation.mode):
        _require_filters(view.nodes.values())
    spec = replace(network.spec, options=_options(visible, network, isolation.mode, names))
    return replace(network, spec=spec, isolation=isolation)


def _entries_of(view: View, network: Network, ref: str) -> list[str]:
    """Returns the listed names that mean the same as ``ref``, or else only ``ref``. An entry that is older than
    its service may have the name in another letter case, and shares the service all the same.
    """
    own = _own_name(view, network, ref)
    names = (party.name for party in network.isolation.shared)
    return [name for name in names if _own_name(view, network, name) == own] or [ref]


def _own_name(view: View, network: Network, ref: str) -> str:
    """Returns the name of the service that ``ref`` means. Returns ``ref`` itself if it is the name of one of the
    network's standalone containers, or if there is no such service yet.
    """
    if any(task.is_attachment and task.name == ref for task in view.tasks.by_network(network.id)):
        return ref
    services = view.services.named(ref) or view.services.values()
    return next((service.spec.name for service in services if refers_to(ref, service.id, service.spec.name)), ref)


def find_party(view: View, network: Network, name: str) -> Party | None:
    """Returns the service with this name, or else the network's standalone container with this name, or None."""
    if (service := view.services.by_name(name)) is not None:
        return Party(name=name, stack=service.spec.labels.get(STACK_LABEL, ""))
    is_container = any(task.is_attachment and task.name == name for task in view.tasks.by_network(network.id))
    return Party(name=name) if is_container else None


def _expected_party(network: Network, name: str) -> Party:
    """Returns the entry for a service that does not exist yet. Raises NotFound if several stacks could have a
    service with this name.
    """
    own_stack = network.spec.labels.get(STACK_LABEL, "")
    if own_stack and name.startswith(f"{own_stack}_"):
        return Party(name=name, stack=own_stack)
    if name.count("_") > 1:
        raise NotFound(f"service {name} not found, and its name does not tell its stack: create the service first")
    return Party(name=name, stack=name.rpartition("_")[0])


def _options(view: View, network: Network, mode: IsolationMode, names: tuple[str, ...]) -> dict[str, str]:
    """Returns a network's options with these settings. An option that means the same keeps its spelling, as tools
    would take another spelling for a change.
    """
    given = network.spec.options
    options = dict(given)
    if (asked_mode(given) or IsolationMode.OFF) is not mode:
        options[ISOLATE_OPTION] = mode.value
    listed = asked_shared(given) or ()
    if listed != names and {_own_name(view, network, ref) for ref in listed} != set(names):
        options[SHARED_OPTION] = ",".join(names)
    return options


def _require_isolable(network: Network) -> None:
    if network.spec.ingress:
        raise InvalidArgument(
            "the ingress network cannot be isolated: give the services that publish ports a network of their own"
        )
    if network.transport is NetworkTransport.ROUTED:
        raise InvalidArgument(
            f"the routed network {network.spec.name} cannot be isolated: use a network without transport=routed"
        )


def _require_filters(nodes: Iterable[Node]) -> None:
    """Raises FailedPrecondition if a node cannot isolate networks. A node that has never reported is ignored."""
    known = (node for node in nodes if node.status.state is not NodeState.UNKNOWN)
    unable = sorted((why, node.display_name) for node in known if (why := why_no_isolation(node.description)))
    if unable:
        first_why = unable[0][0]
        names = [name for why, name in unable if why == first_why]
        raise FailedPrecondition(f"isolation needs every node, but {abridged(names)} cannot filter: {first_why}")
