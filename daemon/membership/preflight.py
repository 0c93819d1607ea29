"""Checks a host before it starts or joins a swarm, so that this fails early and with a reason."""

import contextlib
import errno
import os
import shutil
import socket
from collections.abc import Iterator
from typing import Literal, Protocol

from pyswarm.agent.engine import EngineError
from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.daemon.addresses import NOT_OF_THIS_HOST, choose_data_path_addr, host_addresses
from pyswarm.overlay.host.datapath import uses_forwarder
from pyswarm.overlay.wireguard.device import why_unavailable

#: Each program, its Debian package, and whether only managers need it.
_PROGRAMS = (
    ("ip", "iproute2", False),
    ("nft", "nftables", False),
    ("setpriv", "util-linux", True),
    ("etcd", "etcd-server", True),
)
_ETCD_PORTS = ((2379, "etcd clients"), (2380, "etcd peers"))


class CheckableEngine(Protocol):
    """The part of the Docker Engine client that the preflight checks need: a test of whether the engine is
    usable.
    """

    async def check_usable(self) -> None:
        """Raises an error for the user when the engine cannot serve a pyswarm node."""
        ...


def missing_programs(*, manager: bool, own_etcd: bool = True) -> Iterator[tuple[str, str]]:
    """Yields the name and Debian package of each required program that is not installed. ``etcd`` and ``setpriv``
    are required only on a ``manager`` that runs its ``own_etcd``.
    """
    for program, package, managers_only in _PROGRAMS:
        if managers_only and not (manager and own_etcd):
            continue
        if shutil.which(program) is None:
            yield program, package


def check_programs(*, manager: bool, own_etcd: bool = True) -> None:
    """Raises FailedPrecondition that names the first missing program and its package."""
    missing = next(missing_programs(manager=manager, own_etcd=own_etcd), None)
    if missing is not None:
        program, package = missing
        raise FailedPrecondition(f"{program} is not installed: run 'apt-get install {package}' and try again")


def check_root() -> None:
    """Raises FailedPrecondition unless this process runs as root, which it must to make network devices."""
    if os.geteuid() != 0:
        raise FailedPrecondition("pyswarmd must run as root: it makes network devices and talks to the engine")


def check_local_address(addr: str, option: str) -> None:
    """Raises InvalidArgument unless a socket can be bound to ``addr``, as it can to an address of this host or to
    0.0.0.0. The message names ``option``.
    """
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((addr, 0))
        except OSError as exc:
            raise InvalidArgument(f'invalid {option} "{addr}": {NOT_OF_THIS_HOST}') from exc


def local_data_path_addr(wanted: str, advertised: str) -> str:
    """Returns the IP address for containers' traffic that ``wanted``, an address or an interface, names. The
    result is empty if ``wanted`` is empty or names the ``advertised`` address. Raises InvalidArgument if
    ``wanted`` is invalid, or this host does not have the address.
    """
    if addr := choose_data_path_addr(wanted, advertised, host_addresses()):
        check_local_address(addr, "--data-path-addr")
    return addr


def manager_ports(port: int, *, own_etcd: bool = True) -> tuple[tuple[int, str], ...]:
    """Returns the TCP ports that a manager with the main port ``port`` listens on, each with its purpose."""
    return (port, "cluster management"), (port + 1, "joining nodes"), *(_ETCD_PORTS if own_etcd else ())


async def check_manager_ports(engine: CheckableEngine, port: int, *, own_etcd: bool = True) -> None:
    """Raises FailedPrecondition if a TCP port is in use that a manager with the main port ``port`` needs.

    If the engine is in Docker's own swarm, which then holds the port, an error that says so is raised instead.
    """
    try:
        for number, purpose in manager_ports(port, own_etcd=own_etcd):
            check_free("tcp", number, purpose)
    except FailedPrecondition:
        with contextlib.suppress(EngineError):
            await engine.check_usable()
        raise


def check_data_path_port(port: int) -> None:
    """Raises FailedPrecondition when ``port``, the UDP port for VXLAN, is in use, even if only by devices that an
    earlier swarm membership left on this host.
    """
    check_free("udp", port, "VXLAN")


def check_encryption(transport: str, data_path_port: int) -> None:
    """Raises FailedPrecondition unless this host can run the WireGuard tunnel of an encrypted swarm: that needs
    the kernel's VXLAN, WireGuard, and the free UDP port ``data_path_port + 1``.
    """
    if reason := why_cannot_encrypt(transport):
        raise FailedPrecondition(reason)
    check_free("udp", data_path_port + 1, "WireGuard")


def why_cannot_encrypt(transport: str) -> str:
    """Returns what this host lacks for the WireGuard tunnel, or an empty string if it lacks nothing."""
    if uses_forwarder(transport):
        return "--encrypted needs the kernel's VXLAN, and this host uses the UDP forwarder"
    reason = why_unavailable()
    return reason and f"--encrypted needs WireGuard on this host: {reason}"


def check_free(protocol: Literal["tcp", "udp"], port: int, purpose: str) -> None:
    """Raises FailedPrecondition when the port is in use, or cannot be bound for another reason. ``purpose`` tells
    the user what pyswarm needs the port for.
    """
    kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
    with socket.socket(socket.AF_INET, kind) as probe:
        if kind is socket.SOCK_STREAM:
            # With this, connections of an earlier run in TIME_WAIT do not count, but a listener does.
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("0.0.0.0", port))  # noqa: S104 - a probe: bound and closed
        except OSError as exc:
            if exc.errno != errno.EADDRINUSE:
                raise FailedPrecondition(f"cannot use port {port}/{protocol}: {exc.strerror}") from exc
            raise FailedPrecondition(
                f"port {port}/{protocol}, which pyswarm needs for {purpose}, is in use on this host; "
                f"'ss -lnp' shows by whom"
            ) from exc
