"""The facts that ``pyswarm doctor`` collects on a host. The defaults describe a healthy host."""

import msgspec

from pyswarm.agent.engine.subnets import BridgeSubnet
from pyswarm.common.drbd.support import DrbdSupport
from pyswarm.common.types import HostRoute
from pyswarm.common.types.conntrack import ConntrackUsage
from pyswarm.overlay.firewall.rules import BaseChain


class ListeningProcess(msgspec.Struct, frozen=True):
    """A process that listens on a port. ``program`` is empty when the kernel itself listens."""

    protocol: str
    addr: str
    port: int
    program: str = ""
    pid: int = 0


class FileSystemSpace(msgspec.Struct, frozen=True):
    """The size and free space of a file system, in bytes and in inodes (``files``). ``path`` is a folder on the
    file system.
    """

    path: str
    free_bytes: int
    size_bytes: int
    free_files: int = 1_000_000
    files: int = 0


class ManagerFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The result of checking a manager from this host.

    ``error`` says why the manager does not answer, and ``is_refused`` means that the connection was refused,
    usually because nothing listens on the port. ``clock_ahead_s`` is how far the manager's clock is ahead of this
    host's. ``room_bytes`` is the path MTU to the manager if a probe found it too small for containers' packets,
    and otherwise 0.
    """

    addr: str
    error: str = ""
    is_refused: bool = False
    clock_ahead_s: float = 0.0
    room_bytes: int = 0


class EngineFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The version and settings of the host's Docker Engine. ``error`` says why the engine does not answer, or
    cannot serve pyswarm.
    """

    error: str = ""
    version: str = "28.5.2"
    live_restore: bool = True
    settings: dict[str, list[str]] = {}
    #: The directories with its images, containers and volumes.
    data_dirs: tuple[str, ...] = ()


class DoctorFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that ``pyswarm doctor`` has found out about a host, as the input of the diagnosis.

    ``role``, ``advertise_addr`` and ``data_path_addr`` come from the node's membership file, and are empty on a
    host in no swarm. ``node_error`` is the error that the daemon itself reports.
    """

    hostname: str = "h1"
    config_error: str = ""
    missing_programs: tuple[tuple[str, str], ...] = ()
    #: The Debian packages of the missing programs that volumes with a size, backups and moves need.
    missing_volume_packages: tuple[str, ...] = ()
    #: Whether the HTTPS proxy runs on this host.
    runs_proxy: bool = False
    missing_features: tuple[str, ...] = ()
    #: What would carry encrypted networks: ``kernel`` or ``wireguard-go``; empty if there is neither.
    wireguard: str = "kernel"
    drbd: DrbdSupport = DrbdSupport("8.4.11", has_tools=True)
    #: Whether the swarm has synchronous volumes.
    replicates: bool = False
    #: The release of the newest installed kernel, if that kernel has no module drbd.
    next_kernel_without_drbd: str = ""
    uses_forwarder: bool = False
    engine: EngineFacts = EngineFacts()
    daemon_runs: bool = True
    daemon_answers: bool = True
    node_error: str = ""
    membership_error: str = ""
    role: str = ""
    manager_port: int = 2377
    data_path_port: int = 4789
    advertise_addr: str = ""
    #: The address for containers' traffic; empty if that is the advertised address.
    data_path_addr: str = ""
    #: The path MTU by address, for the probed hosts on a separate data path that full-sized packets do not reach.
    narrow_peers: dict[str, int] = {}
    own_addrs: tuple[str, ...] = ()
    #: The addresses of this host that are also other hosts' data-path addresses.
    addrs_of_peers: tuple[str, ...] = ()
    #: The MAC of another machine that answers for this host's data-path address.
    rival_mac: str = ""
    conntrack: ConntrackUsage = ConntrackUsage()
    certificate_left_s: float = 1e9
    #: Ports that pyswarm needs and that are in use, such as ``2377/tcp``, each with its purpose. They are checked
    #: only on a host in no swarm.
    taken_ports: dict[str, str] = {}
    listeners: tuple[ListeningProcess, ...] = ()
    metrics_addr: str = "0.0.0.0:9323"
    #: The process ids of the daemon, the gateway, the manager and etcd, as far as these run.
    own_pids: tuple[int, ...] = ()
    address_error: str = ""
    pool_error: str = ""
    routes: tuple[HostRoute, ...] = ()
    bridges: tuple[BridgeSubnet, ...] = ()
    #: The MTU that the interface between hosts leaves for containers, and the configured MTU; 0 if there is none.
    overlay_mtu: int = 1450
    configured_mtu: int = 0
    clock_is_kept: bool = True
    firewall_chains: tuple[BaseChain, ...] = ()
    #: Whether the table ``filter`` has rules of nft's that keep iptables from reading it.
    is_filter_unreadable: bool = False
    engine_uses_nftables: bool = False
    #: Why the rules of iptables and nftables cannot be read.
    firewall_error: str = ""
    #: The ports that ``firewall-cmd --list-ports`` shows, such as ``2377-2380/tcp``; None unless firewalld runs.
    firewalld_ports: tuple[str, ...] | None = None
    #: The path of a saved ruleset that the table of a routed network keeps from loading at boot.
    unloadable_ruleset: str = ""
    can_filter_bridges: bool = True
    #: The interfaces on which other hosts' packets may arrive.
    interfaces: tuple[str, ...] = ("eth0",)
    #: What failed when tasks on this host looked up a name.
    failed_lookups: tuple[str, ...] = ()
    #: The device, such as a VPN's, that gets the packets for this host's containers instead of their bridge.
    diverting_device: str = ""
    disks: tuple[FileSystemSpace, ...] = ()
    managers: tuple[ManagerFacts, ...] = ()
