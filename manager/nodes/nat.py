"""Nodes behind NAT: how the leader recognizes them, and what they cannot do.

A node is behind NAT if its connection comes from an address that it does not have. The leader records that public
address as a pseudo-plugin in the node's list of engine plugins.
"""

from collections.abc import Collection

from msgspec.structs import replace

from pyswarm.common.compatibility.node_formats import PLUGIN_TYPE
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.tcp_probe import TcpProbeResult, tcp_probe
from pyswarm.common.types import NodeDescription, PluginDescription

_PREFIX = "nat-"
_PROBE_TIMEOUT_S = 3.0


def translated_addr(source: str, local_addrs: Collection[str]) -> str:
    """Returns ``source``, the address that a host's connection comes from, if it is none of the host's
    ``local_addrs``; otherwise an empty string.

    Such a host is behind NAT. Without a local address of the same IP version that cannot be told, and the result
    is empty.
    """
    comparable = [addr for addr in local_addrs if (":" in addr) == (":" in source)]
    return source if comparable and source not in comparable else ""


def with_public_addr(description: NodeDescription, addr: str) -> NodeDescription:
    """Returns a copy of the node's description with ``addr`` as its public NAT address, or without such an address
    if ``addr`` is empty.

    The address is kept as a pseudo-plugin in the list of engine plugins. Any such entry that the description
    already has, even from the node itself, is discarded.
    """
    plugins = [plugin for plugin in description.engine.plugins if not _is_record(plugin)]
    if addr:
        plugins.append(PluginDescription(type=PLUGIN_TYPE, name=_PREFIX + addr))
    return replace(description, engine=replace(description.engine, plugins=tuple(plugins)))


def public_addr(description: NodeDescription) -> str:
    """Returns the public address from which the managers see the node's connections if the node is behind NAT, and
    otherwise an empty string.
    """
    return next((p.name.removeprefix(_PREFIX) for p in description.engine.plugins if _is_record(p)), "")


def _is_record(plugin: PluginDescription) -> bool:
    return plugin.type == PLUGIN_TYPE and plugin.name.startswith(_PREFIX)


def unencrypted_warning(addr: str, public: str) -> str:
    """Returns the warning for a node behind NAT in an unencrypted swarm, where other nodes cannot reach its
    containers.
    """
    return (
        f"this node is behind NAT (it advertises {addr}, and managers see {public}), so containers on other nodes "
        "cannot reach its containers: run 'pyswarm swarm update --encrypted' on a manager, and use encrypted "
        "networks"
    )


async def require_reachable(hostname: str, addr: str, port: int, public: str, *, encrypted: bool) -> None:
    """Raises FailedPrecondition if a future manager is behind NAT, unless a test shows that it can be reached
    nevertheless.

    ``public`` is the address from which the managers see the host's connections, and is empty without NAT.

    In an unencrypted swarm a TCP connection to ``addr`` and ``port`` is tried, and the host passes if it accepts
    or refuses the connection: a router that translates only outgoing connections is no obstacle. In an encrypted
    swarm no host behind NAT passes: several nodes may have the same private address, so an answer would prove
    nothing.
    """
    if not public:
        return
    if encrypted or await tcp_probe(f"{addr}:{port}", _PROBE_TIMEOUT_S) is TcpProbeResult.UNREACHABLE:
        raise FailedPrecondition(
            f"{hostname} cannot be a manager: it is behind NAT (it advertises {addr}, and managers see {public}), "
            "and every node must be able to connect to a manager. Use it as a worker, or join it from an address "
            "that the other nodes can reach"
        )
