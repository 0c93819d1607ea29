"""The addresses at which clients and certificate authorities reach a node. Pure.

A node reports the public addresses of its configuration, or else of its interfaces, as extra entries in its list
of engine plugins. Behind 1:1 NAT a host cannot see its public address, so
``swarm create`` puts the address at which it reached the host over SSH into a label of the node.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from ipaddress import ip_address

from msgspec.structs import replace

from pyswarm.common.compatibility.node_formats import PLUGIN_TYPE
from pyswarm.common.docker.labels import PUBLIC_ADDR_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types import Node, NodeDescription, PluginDescription

MAX_PUBLIC_ADDRS = 8
_PREFIX = "public-"


def parse_public_addr(text: str) -> str:
    """Returns an IP address in its normalized spelling. Raises ValueError, whose text says what it must be, unless
    it can be a host's address.
    """
    with suppress(ValueError):
        addr = ip_address(text.strip())
        if "%" not in text and not (addr.is_unspecified or addr.is_multicast):
            return str(addr)
    raise ValueError("must be an IPv4 or IPv6 address of the host")


def check_public_addr_label(value: str) -> None:
    """Raises InvalidArgument unless the value of the node label ``pyswarm.public-addr`` has only IP addresses that
    a host can have, separated by commas, and at most ``MAX_PUBLIC_ADDRS`` of them.
    """
    parts = _parts(value)
    if len(parts) > MAX_PUBLIC_ADDRS:
        raise InvalidArgument(f"the label {PUBLIC_ADDR_LABEL} may have at most {MAX_PUBLIC_ADDRS} addresses")
    for part in parts:
        try:
            parse_public_addr(part)
        except ValueError as exc:
            raise InvalidArgument(f'invalid label {PUBLIC_ADDR_LABEL}: "{excerpt(part)}" {exc}') from exc


def with_public_addrs(description: NodeDescription, addrs: Iterable[str]) -> NodeDescription:
    """Returns the node's description with an extra entry ``public-ADDRESS`` in its list of engine plugins for each
    of the first ``MAX_PUBLIC_ADDRS`` of ``addrs``. That is how a host reports its public addresses to the
    managers.
    """
    own = [PluginDescription(type=PLUGIN_TYPE, name=_PREFIX + addr) for addr in addrs][:MAX_PUBLIC_ADDRS]
    return replace(description, engine=replace(description.engine, plugins=(*description.engine.plugins, *own)))


def is_public_addr(plugin: PluginDescription) -> bool:
    """Returns whether an entry in a node's list of engine plugins is no real plugin, but pyswarm's entry
    ``public-ADDRESS``, with which the node reports a public address.
    """
    return plugin.type == PLUGIN_TYPE and plugin.name.startswith(_PREFIX)


def public_addrs(node: Node) -> list[str]:
    """Returns the node's public IP addresses, IPv4 before IPv6. Within each IP version, the addresses that the
    node has reported come before those in its label ``pyswarm.public-addr``, as the label may be outdated.
    """
    labelled = _parts(node.spec.labels.get(PUBLIC_ADDR_LABEL, ""))
    reported = [
        plugin.name.removeprefix(_PREFIX) for plugin in node.description.engine.plugins if is_public_addr(plugin)
    ]
    return sorted(dict.fromkeys(_valid([*reported, *labelled])), key=lambda addr: ":" in addr)


def known_addrs(node: Node) -> set[str]:
    """Returns the addresses that the swarm knows for the node, and by which a DNS record may therefore name it:
    the address in its status, its addresses for the traffic of containers, and its public addresses.
    """
    return {node.status.addr, node.underlay_addr, node.data_path_addr, *public_addrs(node)} - {""}


def _parts(value: str) -> list[str]:
    return [part for part in value.split(",") if part.strip()]


def _valid(texts: Iterable[str]) -> Iterator[str]:
    """Yields the valid addresses among ``texts``, normalized. Invalid ones occur because managers of earlier
    releases store any label, and a node may report anything.
    """
    for text in texts:
        with suppress(ValueError):
            yield parse_public_addr(text)
