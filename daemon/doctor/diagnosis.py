"""Diagnoses a host's problems from its facts, and suggests remedies. Pure."""

from collections.abc import Iterator
from ipaddress import IPv4Address

import msgspec

from pyswarm.common.command_lines import in_quotes
from pyswarm.common.domains.labels import PROXY_PORTS
from pyswarm.common.drbd.replication_network import REPLICATION_PORTS
from pyswarm.common.network.resolver import RESOLVER_SOCKET_PORT
from pyswarm.common.network.wireguard import WIREGUARD_OVERHEAD_BYTES
from pyswarm.common.nodes.disk_space import has_no_inodes, is_full, is_nearly_full, lacks_inodes
from pyswarm.daemon.addresses import endpoint_of
from pyswarm.daemon.doctor.facts import DoctorFacts, ListeningProcess
from pyswarm.daemon.doctor.firewall import blocked_containers, closed_ports
from pyswarm.daemon.doctor.subnets import route_overlaps
from pyswarm.manager.resources.allocator.subnets import MIN_MTU
from pyswarm.overlay.api import RESOLVER_ADDR, overhead_bytes
from pyswarm.overlay.firewall.plan import RequiredPort

#: Clocks that differ by more than this can break TLS, as nodes' certificates are back-dated by only an hour.
MAX_APART_S = 3600.0
NOTED_APART_S = 5.0
OLDEST_ENGINE = (20, 10)
#: A command that makes the kernel consult the host's own routes after pyswarm's rules, and before the usual rules
#: of Tailscale and wg-quick.
_LOCAL_ROUTES_FIRST = "ip rule add priority 5000 lookup main suppress_prefixlength 0"
_ANYWHERE = ("0.0.0.0", "*", "[::]")  # noqa: S104 - as `ss` prints it


class HostProblem(msgspec.Struct, frozen=True):
    """A problem that ``pyswarm doctor`` has found. ``text`` describes the problem, usually with a remedy.

    ``broken`` means that something important does not work now, and makes the command fail. Otherwise the problem
    is only a warning, for example about something that may go wrong later.
    """

    broken: bool
    text: str

    def __str__(self) -> str:
        return f"{'broken' if self.broken else 'warning'}: {self.text}"


def diagnose(facts: DoctorFacts) -> list[HostProblem]:
    """Returns all problems that the facts show, the ``broken`` problems before the warnings."""
    found = [problem for check in _CHECKS for problem in check(facts)]
    return sorted(found, key=lambda problem: not problem.broken)


def _broken(text: str) -> HostProblem:
    return HostProblem(True, text)


def _warning(text: str) -> HostProblem:
    return HostProblem(False, text)


def _configuration(facts: DoctorFacts) -> Iterator[HostProblem]:
    if facts.config_error:
        yield _broken(f"{facts.config_error}; pyswarmd does not start with that")


def _programs(facts: DoctorFacts) -> Iterator[HostProblem]:
    for program, package in facts.missing_programs:
        yield _broken(f"{program} is not installed: run 'apt-get install {package}'")
    if packages := facts.missing_volume_packages:
        yield _warning(
            "volumes with a size, backups and moves need programs that are not installed: "
            f"run 'apt-get install {' '.join(packages)}'"
        )
    for feature in facts.missing_features:
        yield _broken(f"this kernel has no {feature}: use a distribution's own kernel, with all its modules")


def _engine(facts: DoctorFacts) -> Iterator[HostProblem]:
    engine = facts.engine
    if engine.error:
        yield _broken(engine.error)
        return
    numbers = [int(part) for part in engine.version.split(".")[:2] if part.isdigit()]
    if numbers and tuple(numbers) < OLDEST_ENGINE:
        yield _broken(f"the engine has version {engine.version}: upgrade it, pyswarm needs 20.10 or later")
    if any(folder.startswith("/var/snap/") for folder in engine.data_dirs):
        yield _warning(
            "the engine is from a snap, which sees few of the host's paths, so bind mounts and volumes with a "
            "size may fail: save its volumes, and replace it with an engine from apt"
        )
    if not engine.live_restore:
        yield _warning(
            'a restart of the engine ends all containers: put "live-restore": true into its daemon.json, and '
            "'systemctl reload docker'"
        )


def _daemon(facts: DoctorFacts) -> Iterator[HostProblem]:
    if facts.membership_error:
        yield _broken(facts.membership_error)
    if not facts.daemon_runs:
        lost = "this host is in a swarm, and its daemon does not run" if facts.role else "pyswarmd does not run"
        problem = f"{lost}: start it with 'systemctl enable --now pyswarmd'"
        yield _broken(problem) if facts.role else _warning(problem)
    elif not facts.daemon_answers:
        yield _broken("pyswarmd runs, but does not answer: 'journalctl -u pyswarmd' says why")
    if facts.node_error:
        yield _broken(facts.node_error)


def _holder(facts: DoctorFacts, port: str) -> ListeningProcess | None:
    """Returns the process that listens on ``port``, such as ``2377/tcp``, or None."""
    number, _, protocol = port.partition("/")
    for listener in facts.listeners:
        if (listener.protocol, listener.port) == (protocol, int(number)):
            return listener
    return None


def _ports(facts: DoctorFacts) -> Iterator[HostProblem]:
    for port, purpose in facts.taken_ports.items():
        holder = _holder(facts, port)
        if facts.engine.error and holder is not None and holder.program == "dockerd":
            continue  # Docker's own swarm holds it, which the engine's error says
        if holder is None or not holder.program:
            by, remedy = "the kernel", "'ip -d link show type vxlan' shows the device: remove it"
        elif holder.program == "etcd":
            by, remedy = f"another etcd (pid {holder.pid})", "if nobody needs it, 'systemctl disable --now etcd'"
        else:
            by = f"{holder.program} (pid {holder.pid})"
            remedy = "stop it, or give it another port"
        yield _broken(f"port {port}, which pyswarm needs for {purpose}, is held by {by}: {remedy}")
    for listener in facts.listeners:
        is_foreign = listener.pid not in facts.own_pids
        if listener.port == RESOLVER_SOCKET_PORT and listener.addr in _ANYWHERE and is_foreign:
            yield _broken(
                f"{listener.program or 'a process'} (pid {listener.pid}) listens on port "
                f"{listener.port}/{listener.protocol} of all addresses, so containers cannot look up names: "
                "let it listen on single addresses only"
            )


def _wireguard_port(facts: DoctorFacts) -> str:
    return f"{facts.data_path_port + 1}/udp"


def _runs_wireguard(facts: DoctorFacts) -> bool:
    """Returns whether this node's WireGuard listens on its port. It does only if the swarm encrypts traffic or
    replicates volumes.
    """
    holder = _holder(facts, _wireguard_port(facts))
    return bool(facts.role) and holder is not None and (holder.program or "kernel") == facts.wireguard


def _wireguard(facts: DoctorFacts) -> Iterator[HostProblem]:
    port = _wireguard_port(facts)
    if not _runs_wireguard(facts):
        if (holder := _holder(facts, port)) is not None:
            by = f"{holder.program} (pid {holder.pid})" if holder.program else "a device of the kernel"
            yield _warning(f"port {port}, which encrypted networks need, is held by {by}: give that another port")
        return
    if facts.wireguard == "wireguard-go":
        yield _warning(
            f"encrypted networks{' and synchronous standbys' if facts.replicates else ''} are slow here, as they "
            "use wireguard-go: use a kernel with WireGuard, such as Debian's"
        )
    mtu = facts.overlay_mtu - WIREGUARD_OVERHEAD_BYTES
    if mtu < MIN_MTU <= facts.overlay_mtu:
        yield _broken(
            f"the interface between hosts leaves encrypted networks an MTU of only {mtu}: raise its own, "
            "best to 1500"
        )


def _replication(facts: DoctorFacts) -> Iterator[HostProblem]:
    """Yields warnings about what keeps this host, now or later, from replicating volumes with DRBD. Yields nothing
    unless the swarm has synchronous volumes.
    """
    if not facts.replicates:
        return
    if facts.drbd.error:
        yield _warning(f"this host cannot keep synchronous volumes, as {facts.drbd.error}")
        return
    if release := facts.next_kernel_without_drbd:
        remedy = "install a kernel that has it"
        # From kernel 7.0 on, and for the Raspberry Pi, Ubuntu has no package of extra modules.
        if release.startswith("6.") and not release.endswith("-raspi"):
            remedy += f", or on Ubuntu 24.04 run 'apt-get install linux-modules-extra-{release}'"
        yield _warning(
            f"the newest kernel, {release}, has no module drbd, so synchronous volumes fail here after a reboot: "
            f"{remedy}"
        )
    conflicts = set()
    for listener in facts.listeners:
        if listener.protocol == "tcp" and listener.addr in _ANYWHERE and listener.port in REPLICATION_PORTS:
            conflicts.add((listener.port, listener.program))
    for port, program in sorted(conflicts):
        yield _warning(
            f"{program or 'a process'} listens on port {port}/tcp of all addresses, which a synchronous volume "
            f"may need: give it a port outside {REPLICATION_PORTS[0]}-{REPLICATION_PORTS[-1]}, or a single address"
        )


def _metrics(facts: DoctorFacts) -> Iterator[HostProblem]:
    if not facts.metrics_addr:
        return
    port = endpoint_of(facts.metrics_addr)[1]
    holder = _holder(facts, f"{port}/tcp")
    if holder is not None and holder.pid not in facts.own_pids:
        yield _warning(
            f"{holder.program or 'a process'} (pid {holder.pid}) holds port {port}/tcp, so pyswarm serves no "
            'metrics: set metrics-addr, for example to "0.0.0.0:9324"'
        )


def _addresses(facts: DoctorFacts) -> Iterator[HostProblem]:
    moved = facts.advertise_addr and facts.advertise_addr not in facts.own_addrs
    if facts.role == "manager" and moved and not facts.node_error:
        yield _broken(
            f"the other nodes know this manager at {facts.advertise_addr}, which is no longer an "
            "address of this host: run 'pyswarm swarm advertise' once the daemon runs"
        )
    if not facts.role and facts.address_error:
        yield _warning(facts.address_error)
    if not facts.role and facts.pool_error:
        yield _warning(facts.pool_error)
    if facts.hostname.partition(".")[0] in ("", "localhost"):
        yield _warning(
            f'this host is called "{facts.hostname}", and others may be too: name it with '
            "'hostnamectl hostname NAME'"
        )


def _shared_addresses(facts: DoctorFacts) -> Iterator[HostProblem]:
    for addr in facts.addrs_of_peers:
        yield _broken(f"this host has {addr}, the address of another node: remove it; 'ip addr' shows where it is")
    if facts.rival_mac:
        yield _broken(
            f"the machine with the MAC address {facts.rival_mac} has this host's address too, so packets go "
            "astray: give one of them another"
        )


def _conntrack(facts: DoctorFacts) -> Iterator[HostProblem]:
    if facts.conntrack.is_nearly_full:
        yield HostProblem(facts.conntrack.is_full, f"{facts.conntrack}: {facts.conntrack.remedy}")


def _mtu(facts: DoctorFacts) -> Iterator[HostProblem]:
    if facts.overlay_mtu and facts.overlay_mtu < MIN_MTU:
        yield _broken(
            f"the interface between hosts leaves containers an MTU of only {facts.overlay_mtu}: raise its own, "
            "best to 1500"
        )
    elif facts.overlay_mtu and facts.configured_mtu > facts.overlay_mtu:
        yield _warning(
            f"mtu = {facts.configured_mtu} in the configuration has no effect: the interface between hosts has "
            f"room for {facts.overlay_mtu}"
        )


def _clock(facts: DoctorFacts) -> Iterator[HostProblem]:
    if not facts.clock_is_kept:
        yield _warning("nothing keeps this host's clock right: 'apt-get install systemd-timesyncd', or chrony")
    if facts.certificate_left_s <= 0:
        yield _broken(
            "this node's certificate is not valid now: if the clock is right ('date'), run 'pyswarm node readmit' "
            "with this host's name on a manager"
        )


def _managers(facts: DoctorFacts) -> Iterator[HostProblem]:
    for manager in facts.managers:
        if manager.is_refused:
            yield _broken(
                f"the host at {manager.addr} answers, but no manager runs there: if it is locked, run 'pyswarm "
                "swarm unlock' on it; otherwise 'pyswarm doctor' there says why"
            )
        elif manager.error and (facts.conntrack.is_full or facts.rival_mac):
            yield _broken(f"the manager at {manager.addr} does not answer ({manager.error}): mend the above first")
        elif manager.error:
            yield _broken(
                f"the manager at {manager.addr} does not answer ({manager.error}): is it up, and do firewalls let "
                "2377-2380/tcp through?"
            )
        apart_s = abs(manager.clock_ahead_s)
        if apart_s > NOTED_APART_S:
            text = (
                f"the clocks of this host and the manager at {manager.addr} are {apart_s:.0f} s apart: have both "
                "set by NTP"
            )
            yield _broken(text) if apart_s > MAX_APART_S else _warning(text)
        if manager.room_bytes:
            yield _narrow_path(manager.addr, manager.room_bytes, facts)


def _data_path(facts: DoctorFacts) -> Iterator[HostProblem]:
    if facts.data_path_addr and not facts.overlay_mtu:
        yield _broken(
            f"no interface of this host has its data-path address, {facts.data_path_addr}, so containers cannot "
            "reach other hosts: restore the address, or leave the swarm and join with another --data-path-addr"
        )
    for peer, room_bytes in facts.narrow_peers.items():
        yield _narrow_path(peer, room_bytes, facts)


def _narrow_path(addr: str, room_bytes: int, facts: DoctorFacts) -> HostProblem:
    mtu = room_bytes - overhead_bytes(facts.data_path_addr or facts.advertise_addr)
    return _broken(
        f"packets of more than {room_bytes} bytes do not reach {addr}: set mtu = {mtu} in the configuration of "
        "all hosts"
    )


def _needed_ports(facts: DoctorFacts) -> Iterator[RequiredPort]:
    """Yields the ports that this host's firewall must leave open. A host in no swarm needs a manager's ports too,
    as it may take any role.
    """
    hosts = (manager.addr.partition(":")[0] for manager in facts.managers)
    managers = tuple(host for host in hosts if _is_ipv4(host))
    if facts.role != "worker":
        for number in (facts.manager_port, facts.manager_port + 1, 2379, 2380):
            yield RequiredPort(number, "tcp", managers)
    sources = () if facts.data_path_addr else managers
    # An encrypted swarm has VXLAN only inside the tunnel.
    if not _runs_wireguard(facts) or _holder(facts, f"{facts.data_path_port}/udp"):
        yield RequiredPort(facts.data_path_port, "udp", sources)
    if _runs_wireguard(facts) or not facts.role:
        yield RequiredPort(facts.data_path_port + 1, "udp", sources)
    if facts.runs_proxy:
        yield from (RequiredPort(number, "tcp") for number in PROXY_PORTS)


def _is_ipv4(text: str) -> bool:
    try:
        IPv4Address(text)
    except ValueError:
        return False
    return True


def _firewall(facts: DoctorFacts) -> Iterator[HostProblem]:
    if facts.firewall_error:
        yield _warning(f"the firewall was not checked: {facts.firewall_error}")
    if facts.unloadable_ruleset:
        yield _warning(
            f"{facts.unloadable_ruleset} has the table of a routed network, so nft refuses the whole file at "
            "boot: delete the tables pyswarm_routed_* from it"
        )
    if not facts.can_filter_bridges:
        yield _warning(
            "this kernel has no nftables for bridges (CONFIG_NF_TABLES_BRIDGE), so containers can send with the "
            "addresses of others: use a distribution's own kernel, with all its modules"
        )
    for block in closed_ports(facts, list(_needed_ports(facts))):
        yield _warning(f"{block.text}: {block.remedy}")
    for block in blocked_containers(facts):
        yield HostProblem(block.is_fault, f"{block.text}: {block.remedy}")


def _dns_lookups(facts: DoctorFacts) -> Iterator[HostProblem]:
    """Yields a problem if DNS lookups fail in this host's containers, with the likely cause: a route that diverts
    the packets, or else the firewall. The firewall is not blamed while the connection tracking table is full,
    which another check reports.
    """
    if facts.failed_lookups and facts.diverting_device:
        yield _broken(
            f"{facts.failed_lookups[0]}: a route through {facts.diverting_device}, such as a VPN's default route, "
            "takes the packets for this host's containers. Let the VPN leave local networks alone, or run "
            f"{in_quotes(_LOCAL_ROUTES_FIRST)} now and at each boot"
        )
    elif facts.failed_lookups and not facts.conntrack.is_full:
        yield _broken(
            f"{facts.failed_lookups[0]}: the host's firewall must accept TCP and UDP to {RESOLVER_ADDR} port "
            f"{RESOLVER_SOCKET_PORT} on the interfaces pswgw, pswb* and docker_gwbridge"
        )


def _subnets(facts: DoctorFacts) -> Iterator[HostProblem]:
    return map(_warning, route_overlaps(facts))


def _disks(facts: DoctorFacts) -> Iterator[HostProblem]:
    for disk in facts.disks:
        lacks_bytes = is_full(disk.free_bytes, disk.size_bytes)
        if lacks_bytes or has_no_inodes(disk.free_files, disk.files):
            left = f"{disk.free_bytes // 1024**2} MB" if lacks_bytes else "no more files"
            yield _broken(
                f"the disk with {disk.path} has room for {left}: free up space, as with 'docker system prune'"
            )
        elif is_nearly_full(disk.free_bytes, disk.size_bytes):
            yield _warning(f"the disk with {disk.path} has {disk.free_bytes // 1024**2} MB left: free up space")
        elif lacks_inodes(disk.free_files, disk.files):
            yield _warning(f"the disk with {disk.path} has {disk.free_files} inodes left: remove files")


_CHECKS = (
    _configuration, _programs, _engine, _daemon, _ports, _metrics, _addresses, _shared_addresses, _conntrack,
    _mtu, _clock, _managers, _data_path, _wireguard, _replication, _firewall, _dns_lookups, _subnets, _disks,
)  # fmt: skip
