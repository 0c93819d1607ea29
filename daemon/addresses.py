"""Chooses and checks a node's advertise, listen and data-path addresses. The user may give an address, the name of
an interface, or nothing.
"""

import ipaddress
import socket
from collections.abc import Collection, Mapping, Sequence

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.network.host_addresses import HostAddress, candidates, is_public
from pyswarm.common.system.interfaces import links, source_towards
from pyswarm.common.text import is_number

#: The port at which managers reach one another, unless the user chooses another. Nodes join at the next port.
DEFAULT_PORT = 2377
_EVERYWHERE = "0.0.0.0"  # noqa: S104 - unless the user chooses one interface
_LAST_PORT = 65_535
#: The ports of etcd, for its clients and its members, and of the metrics.
_OTHER_PORTS = (2379, 2380, 9323)
NOT_OF_THIS_HOST = (
    "it is not an address of this host. Where a provider translates the public address (NAT), give the private "
    "one; managers without a common network are not supported"
)


def host_addresses() -> tuple[HostAddress, ...]:
    """Returns the IPv4 addresses at which other hosts may reach this host."""
    return candidates(links())


def port_of(listen_addr: str) -> int:
    """Returns the port of ``ip:port``."""
    return int(listen_addr.rpartition(":")[2])


def endpoint_of(text: str) -> tuple[str, int]:
    """Returns the host and the port of ``HOST:PORT``, without the brackets of an IPv6 address.

    Raises ValueError, whose message shows the expected form.
    """
    host, _, port = text.rpartition(":")
    if not host or not is_number(port) or len(port) > 5 or not 0 < int(port) <= _LAST_PORT:
        raise ValueError("must look like 192.0.2.1:9323")
    return host.removeprefix("[").removesuffix("]"), int(port)


def addrs_for_joining(
    found: Sequence[HostAddress], remote_addrs: Sequence[str], listen_addr: str = ""
) -> tuple[HostAddress, ...]:
    """Returns which of this host's addresses, ``found``, it could advertise when it joins the managers at
    ``remote_addrs``.

    Of several addresses, only the address that leads to the managers is returned, if ``leading_to_managers`` finds
    it. Blocks to resolve names.
    """
    if len(found) < 2:
        return tuple(found)
    sources = {}
    for remote in remote_addrs:
        try:
            manager_ip = socket.gethostbyname(remote.rpartition(":")[0] or remote)
        except (OSError, ValueError):
            continue  # the attempt to join names the cause
        sources[manager_ip] = source_towards(manager_ip)
    return leading_to_managers(found, sources, check_listen_addr(listen_addr, found).rpartition(":")[0])


def leading_to_managers(
    found: Sequence[HostAddress], sources: Mapping[str, str], listen_ip: str = _EVERYWHERE
) -> tuple[HostAddress, ...]:
    """Narrows ``found``, this host's addresses, down to the address from which the host reaches the managers.
    Pure.

    ``sources`` maps each manager's address to its source, the address from which this host sends to that manager.
    All of ``found`` is returned if the managers have no single source that is in ``found``, if ``listen_ip`` is
    neither that source nor 0.0.0.0, or if the source is private and a manager's address is public, which means
    NAT.
    """
    chosen = {source for source in sources.values() if source}
    if len(chosen) != 1 or listen_ip not in (_EVERYWHERE, *chosen):
        return tuple(found)
    (source,) = chosen
    # A private address that leads to a public one is behind NAT, where other hosts cannot reach it.
    if not is_public(source) and any(is_public(manager_ip) for manager_ip in sources):
        return tuple(found)
    for address in found:
        if address.addr == source:
            return (address,)
    return tuple(found)


def choose_manager_addrs(
    advertise_addr: str, listen_addr: str, found: Sequence[HostAddress], *, alone: bool = False
) -> tuple[str, str]:
    """Returns the address to advertise and the ``ip:port`` to listen on, given the user's ``--advertise-addr`` and
    ``--listen-addr`` and this host's addresses (``found``).

    Other nodes reach a manager at the port on which it listens. So if only ``advertise_addr`` has a port other
    than the default, the manager listens on that port: Docker's clients always send the default listen address,
    even if the user gave none. ``alone`` allows a loopback address, for a swarm of one host. Raises
    InvalidArgument if an address is invalid or ambiguous.
    """
    listen = check_listen_addr(listen_addr, found)
    _, colon, port = advertise_addr.rpartition(":")
    if colon and port_of(listen) == DEFAULT_PORT:
        moved = f"{listen.rpartition(':')[0]}:{port}"
        listen = check_listen_addr(moved, option="--advertise-addr", given=advertise_addr)
    return choose_advertise_addr(advertise_addr, found, port=port_of(listen), alone=alone), listen


def choose_advertise_addr(
    wanted: str,
    found: Sequence[HostAddress],
    option: str = "--advertise-addr",
    *,
    port: int = DEFAULT_PORT,
    alone: bool = False,
) -> str:
    """Returns the IP address to advertise: the address that ``wanted`` names or, if ``wanted`` is empty, the only
    address in ``found``.

    ``wanted`` is an address or an interface, optionally followed by ``:port``, which must equal the manager's
    ``port``. ``option`` is the option's name for error messages. ``alone`` allows a loopback address, for a swarm
    of one host. Raises InvalidArgument; for several candidates, the message lists them in Docker's words.
    """
    if wanted:
        return _resolve_addr_or_interface(wanted, found, option, port, alone)
    if len(found) == 1:
        return found[0].addr
    if not found:
        raise InvalidArgument(
            "could not find an address to advertise: this host has no IPv4 address other hosts can reach - "
            "specify one with --advertise-addr"
        )
    listing = " and ".join(f"{a.addr} on {a.interface}" for a in found)
    where = "on different interfaces" if len({a.interface for a in found}) > 1 else "on one interface"
    raise InvalidArgument(
        f"could not choose an IP address to advertise since this system has multiple addresses {where} "
        f"({listing}) - specify one with --advertise-addr"
    )


def addr_to_announce(
    wanted: str, present: str, own: Collection[str], found: Sequence[HostAddress], port: int
) -> str:
    """Returns the address that ``swarm advertise`` announces, which is always one of ``own``, all addresses of the
    host. That is the address that ``wanted`` names, or else the manager's ``present`` address, or else the only
    address in ``found``. Raises InvalidArgument if there is no such address.
    """
    if wanted:
        addr = _resolve_addr_or_interface(wanted, found, "address", port, alone=False)
        if addr not in own:
            raise InvalidArgument(f'invalid address "{addr}": {NOT_OF_THIS_HOST}')
        return addr
    if present in own:
        return present
    if len(found) == 1:
        return found[0].addr
    others = " and ".join(f"{a.addr} on {a.interface}" for a in found) or "no other address that hosts can reach"
    raise InvalidArgument(
        f"this host no longer has {present}, and has {others}: name its new address with "
        "'pyswarm swarm advertise ADDRESS'"
    )


def _resolve_addr_or_interface(
    wanted: str, found: Sequence[HostAddress], option: str, port: int, alone: bool
) -> str:
    """Returns the IP address that ``wanted``, an address or an interface with an optional port, stands for. Raises
    InvalidArgument.
    """
    host, colon, given = wanted.rpartition(":")
    if colon and ":" not in host:
        if given != str(port):
            raise InvalidArgument(f'invalid {option} "{wanted}": the manager listens on port {port}')
        wanted = host
    on_interface = [a.addr for a in found if a.interface == wanted]
    if len(on_interface) == 1:
        return on_interface[0]
    if on_interface:
        named = f" with {option}" if option.startswith("--") else ""
        raise InvalidArgument(
            f"interface {wanted} has more than one IPv4 address ({', '.join(on_interface)}) - "
            f"specify one of them{named}"
        )
    try:
        ip = ipaddress.IPv4Address(wanted)
    except ValueError as exc:
        known = ", ".join(f"{a.addr} ({a.interface})" for a in found) or "none"
        raise InvalidArgument(
            f'invalid {option} "{wanted}": it must be an IPv4 address or an interface of this host; '
            f"this host has: {known}"
        ) from exc
    if ip.is_unspecified or ip.is_multicast or (ip.is_loopback and not alone):
        raise InvalidArgument(f'invalid {option} "{wanted}": other hosts cannot reach that address')
    return str(ip)


def choose_data_path_addr(wanted: str, advertised: str, found: Sequence[HostAddress]) -> str:
    """Returns the IP address for containers' traffic that ``wanted``, an address or an interface, names.

    The result is empty if ``wanted`` is empty or names the ``advertised`` address. Raises InvalidArgument.
    """
    if not wanted:
        return ""
    option = "--data-path-addr"
    host, colon, port = wanted.partition(":")
    # Scripts may pass the same text as to --advertise-addr.
    if host and colon and is_number(port) and port != str(DEFAULT_PORT):
        raise InvalidArgument(
            f"invalid {option} \"{wanted}\": it takes no port; 'swarm init --data-path-port' sets that"
        )
    chosen = choose_advertise_addr(wanted, found, option, alone=ipaddress.ip_address(advertised).is_loopback)
    return "" if chosen == advertised else chosen


def check_listen_addr(
    listen_addr: str, found: Sequence[HostAddress] = (), *, option: str = "--listen-addr", given: str = ""
) -> str:
    """Checks a listen address, and returns it as ``ip:port``. The name of an interface in ``found`` may stand for
    its address.

    Raises InvalidArgument. The message names ``option``, and quotes ``given`` if that is set and else
    ``listen_addr``.
    """
    host, colon, port = (listen_addr or _EVERYWHERE).rpartition(":")
    if not colon:
        host, port = port, str(DEFAULT_PORT)
    refused = f'invalid {option} "{given or listen_addr}"'
    host = next((address.addr for address in found if address.interface == host), host)
    try:
        ipaddress.IPv4Address(host)
    except ValueError as exc:
        raise InvalidArgument(
            f"{refused}: it must be ADDRESS or ADDRESS:PORT; ADDRESS may be the name of an interface"
        ) from exc
    if not is_number(port) or len(port) > 5 or not 0 < int(port) < _LAST_PORT:
        raise InvalidArgument(f"{refused}: the port must be from 1 to {_LAST_PORT - 1}")
    taken = next((number for number in _OTHER_PORTS if int(port) in (number - 1, number)), None)
    if taken is not None:
        raise InvalidArgument(
            f"{refused}: a manager needs the given port and the next one, and port {taken} has another purpose"
        )
    return f"{host}:{int(port)}"
