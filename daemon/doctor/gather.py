"""Collects facts about this host, whether or not a daemon runs. Changes no settings, although a probe may make the
kernel load a module.
"""

import asyncio
import ctypes
import os
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import aiohttp
from cryptography import x509

from pyswarm.agent.engine import ContainerInfo, DockerEngine, EngineError, NativeSwarmActive
from pyswarm.agent.engine.client import EngineClient
from pyswarm.agent.engine.endpoints import EGRESS
from pyswarm.agent.engine.subnets import BridgeSubnet, bridge_subnets
from pyswarm.agent.host.facts import routes_now
from pyswarm.common.docker.engine_settings import engine_settings
from pyswarm.common.drbd.kernel_module import find_drbd, module_version
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, PyswarmError
from pyswarm.common.network.host_addresses import is_local_interface
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.system.data_dirs import daemon_dirs, engine_dirs
from pyswarm.common.system.interfaces import route_device
from pyswarm.common.system.programs import VOLUME_PACKAGES, find_program
from pyswarm.common.types import ENGINE_NETWORKS, HostRoute
from pyswarm.daemon.addresses import (
    DEFAULT_PORT,
    addrs_for_joining,
    choose_advertise_addr,
    choose_manager_addrs,
    host_addresses,
    port_of,
)
from pyswarm.daemon.doctor.facts import DoctorFacts, EngineFacts, FileSystemSpace
from pyswarm.daemon.doctor.managers import check_manager, narrow_path_bytes
from pyswarm.daemon.doctor.programs import (
    can_filter_bridges,
    firewalld_ports,
    listeners_in,
    missing_features,
    output_of,
    wireguard,
)
from pyswarm.daemon.membership import preflight
from pyswarm.daemon.membership.init_options import check_pools
from pyswarm.daemon.options import DaemonOptions, options_of
from pyswarm.daemon.state import Folders, Membership, load_membership
from pyswarm.overlay.api import (
    OverlayError,
    RunningContainer,
    failed_lookups,
    overhead_bytes,
    overlay_mtu,
    peer_addrs,
    proxy_runs,
    uses_forwarder,
)
from pyswarm.overlay.firewall.host import has_replication_device, outer_interfaces, read_firewalls
from pyswarm.overlay.linux.arp import rival_mac
from pyswarm.overlay.linux.conntrack import conntrack_usage
from pyswarm.overlay.reachability.saved_ruleset import unloadable_ruleset

INFO_LIMIT_S = 10.0
_CHILDREN = ("pyswarmd", "gateway", "manager", "etcd")
#: What ``adjtimex`` returns when nothing keeps the clock right.
_TIME_ERROR = 5
_TIMEX_BYTES = 256
#: How many hosts are probed for their path MTU. A small MTU mostly affects all hosts, and probing a host that is
#: down costs a second.
_MAX_PROBED_PEERS = 5


async def facts_of_host(run_dir: str, config: str, managers: Sequence[str]) -> DoctorFacts:
    """Collects and returns all facts about this host that the diagnosis needs.

    ``config`` is the configuration file to read if no daemon runs; empty means the default file. ``managers`` are
    the addresses of the managers of a swarm that this host is to join.
    """
    daemon_pid = _pid(Path(run_dir) / "pyswarmd.pid")
    options, config_error = _options_and_error(daemon_pid, config)
    folders = Folders(options.data_dir, run_dir)
    membership, membership_error = _membership_and_error(folders)
    info = await _daemon_info(folders) if daemon_pid else {}
    engine = await _engine(options.engine)
    addr, address_error = await asyncio.to_thread(_addr_and_error, options, membership, managers)
    own_addrs = tuple(found.addr for found in host_addresses())
    room_bytes = _overlay_mtu(addr)
    packet_bytes = (min(options.mtu or room_bytes, room_bytes) or 1450) + overhead_bytes(addr)
    checked_managers = [*_other_managers(membership), *managers]
    data_path_addr = membership.separate_data_path_addr if membership else ""
    # With a separate data path, containers' packets need not fit the path to the managers. Until the host's
    # address is chosen, the size of its packets is not known.
    to_managers_bytes = 0 if data_path_addr or not addr else packet_bytes
    peers = await _peer_addrs() if membership else []
    containers = await _running_tasks(options.engine) if info and membership and not engine.error else []
    firewalls = await asyncio.to_thread(read_firewalls, with_sets=True)
    routes, pool_error = await _routes_and_pool_error(options)
    return DoctorFacts(
        hostname=socket.gethostname(),
        config_error=config_error,
        missing_programs=tuple(preflight.missing_programs(manager=membership is None or _is_manager(membership))),
        missing_volume_packages=_missing_volume_packages(),
        runs_proxy=proxy_runs(folders.run),
        missing_features=tuple(await asyncio.to_thread(lambda: list(missing_features()))),
        wireguard=await asyncio.to_thread(wireguard),
        drbd=await find_drbd(),
        replicates=has_replication_device(),
        next_kernel_without_drbd=await _next_kernel_without_drbd(),
        uses_forwarder=await asyncio.to_thread(uses_forwarder, options.transport),
        engine=engine,
        daemon_runs=bool(daemon_pid),
        daemon_answers=bool(info) or not daemon_pid,
        node_error=str((info.get("Swarm") or {}).get("Error", "")),
        membership_error=membership_error,
        role=membership.role if membership else "",
        manager_port=port_of(membership.listen_addr) if membership else _configured_port(options),
        data_path_port=membership.data_path_port if membership else 4789,
        advertise_addr=membership.advertise_addr if membership else "",
        data_path_addr=data_path_addr,
        narrow_peers=await _narrow_peers(peers[:_MAX_PROBED_PEERS], packet_bytes)
        if data_path_addr and room_bytes
        else {},
        own_addrs=own_addrs,
        # A host that has joined again has the address of its old node.
        addrs_of_peers=tuple(peer for peer in peers if peer in own_addrs and peer != addr),
        rival_mac=await asyncio.to_thread(rival_mac, addr),
        conntrack=conntrack_usage(),
        certificate_left_s=_certificate_left_s(folders) if membership else 1e9,
        taken_ports={} if membership else dict(_taken_ports(_configured_port(options))),
        listeners=listeners_in(output_of("ss", "-H", "-lntup")),
        metrics_addr=options.metrics_addr,
        own_pids=tuple(pid for name in _CHILDREN if (pid := _pid(folders.run / f"{name}.pid"))),
        address_error=address_error,
        pool_error=pool_error,
        routes=routes,
        bridges=await _bridges(options.engine) if membership and not engine.error else (),
        overlay_mtu=room_bytes,
        configured_mtu=options.mtu,
        clock_is_kept=clock_is_kept(),
        firewall_chains=tuple(firewalls.chains),
        is_filter_unreadable=firewalls.is_unreadable,
        engine_uses_nftables=firewalls.engine_uses_nftables,
        firewall_error="; ".join(firewalls.errors),
        firewalld_ports=firewalld_ports(),
        unloadable_ruleset=unloadable_ruleset(os.uname().release),
        can_filter_bridges=await asyncio.to_thread(can_filter_bridges),
        interfaces=outer_interfaces(),
        failed_lookups=await _failed_lookups(containers),
        diverting_device=await asyncio.to_thread(_diverting_device, containers),
        disks=tuple(_disks([*daemon_dirs(options.data_dir), *engine.data_dirs])),
        managers=tuple(
            await asyncio.gather(*(check_manager(manager, to_managers_bytes) for manager in checked_managers))
        ),
    )


def _options_and_error(daemon_pid: int, config: str) -> tuple[DaemonOptions, str]:
    """Returns the daemon's options and an empty text. The options are read again from the command line and the
    configuration file of the running daemon, or from the file ``config`` if no daemon runs. If the options are
    invalid, returns the defaults and the error.
    """
    if daemon_pid:
        argv = _arguments(daemon_pid)
    elif config:
        argv = ["--config", config]
    else:
        argv = []
    try:
        return options_of(argv), ""
    except InvalidArgument as exc:
        return DaemonOptions(), str(exc)


def _membership_and_error(folders: Folders) -> tuple[Membership | None, str]:
    """Returns the node's stored swarm membership, or None, and an error text, which is empty unless the
    membership's file is damaged.
    """
    try:
        return load_membership(folders), ""
    except FailedPrecondition as exc:
        return None, str(exc)


def _other_managers(membership: Membership | None) -> list[str]:
    if membership is None:
        return []
    return [addr for addr in membership.managers if addr != membership.manager_addr]


def _missing_volume_packages() -> tuple[str, ...]:
    missing = (package for program, package in VOLUME_PACKAGES.items() if not find_program(program))
    return tuple(dict.fromkeys(missing))


def _configured_port(options: DaemonOptions) -> int:
    """Returns the port at which this host would listen as a manager."""
    with suppress(InvalidArgument):
        return port_of(choose_manager_addrs(options.advertise_addr, options.listen_addr, host_addresses())[1])
    return DEFAULT_PORT


def _is_manager(membership: Membership) -> bool:
    return membership.role == "manager"


def _pid(path: Path) -> int:
    """Returns the process id in a pid file, or 0 if that process does not run."""
    with suppress(OSError, ValueError):
        pid = int(path.read_text())
        return pid if Path(f"/proc/{pid}").exists() else 0
    return 0


def _arguments(pid: int) -> list[str]:
    """Returns the command-line arguments of the running daemon ``pid``, or an empty list if they cannot be
    read.
    """
    with suppress(OSError):
        argv = Path(f"/proc/{pid}/cmdline").read_bytes().decode(errors="replace").split("\0")[:-1]
        return daemon_arguments(argv)
    return []


def daemon_arguments(argv: Sequence[str]) -> list[str]:
    """Returns the arguments that follow ``pyswarmd`` or ``-m pyswarm.daemon``. Pure."""
    for at, word in enumerate(argv):
        if os.path.basename(word) == "pyswarmd" or word.startswith("pyswarm.daemon"):
            return list(argv[at + 1 :])
    return []


async def _daemon_info(folders: Folders) -> dict[str, Any]:
    """Returns the daemon's answer to ``GET /info``, or an empty dict if the request fails."""
    try:
        async with (
            aiohttp.ClientSession(
                connector=aiohttp.UnixConnector(str(folders.api_socket)),
                timeout=aiohttp.ClientTimeout(total=INFO_LIMIT_S),
            ) as session,
            session.get("http://daemon/info") as answer,
        ):
            return dict(await answer.json()) if answer.ok else {}
    except (aiohttp.ClientError, OSError, TimeoutError, ValueError):
        return {}


async def _engine(url: str) -> EngineFacts:
    engine = DockerEngine(url)
    try:
        await engine.check_usable()
        info = await engine.info()
    except (EngineError, NativeSwarmActive) as exc:
        return EngineFacts(error=str(exc))
    finally:
        await engine.close()
    return EngineFacts(
        version=str(info.get("ServerVersion", "")),
        live_restore=bool(info.get("LiveRestoreEnabled")),
        settings={**engine_settings(info), "Docker Root Dir": [str(info.get("DockerRootDir", "/var/lib/docker"))]},
        data_dirs=await asyncio.to_thread(engine_dirs, info),
    )


async def _running_tasks(url: str) -> list[ContainerInfo]:
    """Returns the running containers of this host's tasks that are on overlay networks. Returns an empty list if
    the engine cannot list its containers.
    """
    engine, containers = DockerEngine(url), []
    try:
        for listed in await engine.all_of_ours():
            with suppress(EngineError):  # it was removed meanwhile
                container = await engine.inspect(listed.name) if listed.running else listed
                if container.pid and container.macs.keys() - {EGRESS, *ENGINE_NETWORKS}:
                    containers.append(container)
    except EngineError:
        return []
    finally:
        await engine.close()
    return containers


async def _failed_lookups(containers: Sequence[ContainerInfo]) -> tuple[str, ...]:
    """Tests DNS lookups from inside a sample of the containers, and returns descriptions of the failures."""
    tasks = []
    for container in containers:
        name = container.name.removesuffix(f".{container.task_id}")
        tasks.append(RunningContainer(name, container.pid, frozenset(container.macs)))
    return tuple(await failed_lookups(tasks))


def _diverting_device(containers: Sequence[ContainerInfo]) -> str:
    """Returns the device, such as a VPN's, to which this host wrongly routes the packets for its containers, or an
    empty text. Only one route is checked: that to the first container with an address on the bridge for outgoing
    traffic.
    """
    addrs = [container.egress_addr for container in containers if container.egress_addr]
    device = route_device(addrs[0]) if addrs else ""
    return "" if is_local_interface(device) else device


def _addr_and_error(
    options: DaemonOptions, membership: Membership | None, managers: Sequence[str]
) -> tuple[str, str]:
    """Returns this host's address for containers' traffic and an error text, one of which is empty. For a host in
    no swarm, the address is what the host would advertise.
    """
    if membership is not None:
        return membership.effective_data_path_addr, ""
    try:
        found = host_addresses()
        if not options.advertise_addr:
            found = addrs_for_joining(found, managers, options.listen_addr)
        return choose_advertise_addr(options.advertise_addr, found, alone=True), ""
    except InvalidArgument as exc:
        return "", str(exc)


def _overlay_mtu(addr: str) -> int:
    with suppress(OverlayError):
        return overlay_mtu(addr) if addr else 0
    return 0


async def _peer_addrs() -> list[str]:
    with suppress(OverlayError):
        return await asyncio.to_thread(peer_addrs)
    return []


async def _narrow_peers(peers: Sequence[str], packet_bytes: int) -> dict[str, int]:
    """Probes the path MTU to each of ``peers``. Returns the path MTU by address, for the peers that packets of
    ``packet_bytes`` do not reach.
    """
    found = await asyncio.gather(*(asyncio.to_thread(narrow_path_bytes, peer, packet_bytes) for peer in peers))
    return {peer: room_bytes for peer, room_bytes in zip(peers, found, strict=True) if room_bytes}


async def _routes_and_pool_error(options: DaemonOptions) -> tuple[tuple[HostRoute, ...], str]:
    """Returns this host's routes, and why the configured address pools for overlay networks cannot be used on this
    host, or an empty text.
    """
    routes: tuple[HostRoute, ...] = ()
    try:
        routes = await routes_now()
        check_pools(options.default_addr_pool, options.default_addr_pool_mask_length, routes)
    except PyswarmError as exc:
        return routes, str(exc)
    return routes, ""


async def _bridges(url: str) -> tuple[BridgeSubnet, ...]:
    """Returns the subnets of pyswarm's bridges on this host, or none if the engine cannot list its networks."""
    client = EngineClient(url)
    try:
        await client.negotiate()
        return await bridge_subnets(client)
    except EngineError:
        return ()
    finally:
        await client.close()


def _taken_ports(manager_port: int) -> Iterator[tuple[str, str]]:
    """Yields each port, such as ``2377/tcp``, that cannot be bound although this host would need it as a manager
    or for VXLAN, together with the port's purpose. The VXLAN port is not checked while the host has network
    devices of pyswarm.
    """
    # The devices of an earlier membership are removed or reused when the host joins a swarm.
    own_device = any(Path("/sys/class/net").glob("psw*"))
    needed = [("tcp", number, purpose) for number, purpose in preflight.manager_ports(manager_port)]
    if not own_device:
        needed.append(("udp", 4789, "VXLAN"))
    for protocol, number, purpose in needed:
        try:
            preflight.check_free("udp" if protocol == "udp" else "tcp", number, purpose)
        except FailedPrecondition:
            yield f"{number}/{protocol}", purpose


def _certificate_left_s(folders: Folders) -> float:
    """Returns the seconds until the node's certificate expires, which are negative after its expiry. Returns 0 if
    the certificate is not valid yet or cannot be read.
    """
    try:
        certificate = x509.load_pem_x509_certificate(TLSIdentity.load(folders.certs).cert_pem)
    except (PyswarmError, ValueError):
        return 0.0
    if certificate.not_valid_before_utc.timestamp() > time.time():
        return 0.0
    return certificate.not_valid_after_utc.timestamp() - time.time()


def clock_is_kept() -> bool:
    """Returns whether the kernel reports its clock as synchronized, usually by NTP."""
    return bool(ctypes.CDLL(None).adjtimex(ctypes.create_string_buffer(_TIMEX_BYTES)) != _TIME_ERROR)


def _disks(paths: Sequence[str]) -> Iterator[FileSystemSpace]:
    """Yields the size and free space of the file systems that hold ``paths``, once for each file system."""
    seen = set()
    for path in paths:
        existing = next((folder for folder in (Path(path), *Path(path).parents) if folder.exists()), Path("/"))
        device = existing.stat().st_dev
        if device in seen:
            continue
        seen.add(device)
        found = os.statvfs(existing)
        # Some file systems do not count their files.
        files = found.f_favail if found.f_files else FileSystemSpace("", 0, 0).free_files
        yield FileSystemSpace(
            path, found.f_bavail * found.f_frsize, found.f_blocks * found.f_frsize, files, found.f_files
        )


async def _next_kernel_without_drbd() -> str:
    """Returns the release of the newest installed kernel if that kernel lacks the module drbd, and otherwise an
    empty text.

    Ubuntu and Debian keep a link to their newest kernel, in different places.
    """
    images = (os.path.realpath(link) for link in ("/boot/vmlinuz", "/vmlinuz"))
    release = next((image.partition("/vmlinuz-")[2] for image in images if "/vmlinuz-" in image), "")
    return release if release and not await module_version(release) else ""
