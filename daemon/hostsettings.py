"""The settings in this host's configuration that the parts of the daemon use. Pure."""

from pathlib import Path

import msgspec

from pyswarm.agent.host.engine_monitor import ENGINE_TIMEOUT_S
from pyswarm.common.nodes.control import InitOptions, JoinOptions

#: Docker's default prefix length for subnets. Docker's clients send it even if the user gave none.
DOCKERS_SUBNET_SIZE = 24
_ANYWHERE = InitOptions().listen_addr


class HostSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings from this host's configuration that apply in whichever swarm the host is.

    ``mtu`` limits the packets of containers on overlay networks; with 0, only the interface between hosts limits
    them. ``dns`` are the name servers for names outside the cluster; if empty, the host's own are used.
    ``transport`` says what carries overlay packets: ``vxlan`` (the kernel), ``udp`` (a forwarder in userspace), or
    ``auto`` (the forwarder only if the kernel lacks VXLAN). ``serves_service_metrics`` adds the metrics of
    services and nodes to the metrics port.
    """

    engine_timeout_s: float = ENGINE_TIMEOUT_S
    log_level: str = "info"
    serves_service_metrics: bool = False
    mtu: int = 0
    transport: str = "auto"
    dns: tuple[str, ...] = ()
    #: The addresses at which clients reach this host. If empty, the public addresses of its interfaces are used.
    public_addrs: tuple[str, ...] = ()
    volume_dir: str = ""
    volume_floor_bytes: int | None = None

    def volumes_for(self, data_dir: Path) -> Path:
        """Returns the directory for volumes and backups. By default it is beside ``data_dir`` and not inside it,
        because leaving the swarm and ``--clean`` delete data there.
        """
        return Path(self.volume_dir or f"{data_dir.absolute()}-volumes")


class Defaults(msgspec.Struct, frozen=True, kw_only=True):
    """The configured defaults for options of ``swarm init`` and ``swarm join``. The fields have the options'
    names.

    Docker's clients send their own default values even if the user gave none, so these values count as not given.
    """

    advertise_addr: str = ""
    listen_addr: str = ""
    default_addr_pool: tuple[str, ...] = ()
    subnet_size: int = 0

    def of_join(self, given: JoinOptions) -> JoinOptions:
        """Returns the options of ``swarm join``, with the configured defaults in place of options that were not
        given.
        """
        return msgspec.structs.replace(
            given,
            advertise_addr=given.advertise_addr or self.advertise_addr,
            listen_addr=self._listen_addr(given.listen_addr),
        )

    def of_init(self, given: InitOptions) -> InitOptions:
        """Returns the options of ``swarm init``, with the configured defaults in place of options that were not
        given.

        The configured subnet size is not applied to address pools that the user gave.
        """
        size = given.subnet_size
        if not given.default_addr_pool and size in (0, DOCKERS_SUBNET_SIZE):
            size = self.subnet_size or size
        return msgspec.structs.replace(
            given,
            advertise_addr=given.advertise_addr or self.advertise_addr,
            listen_addr=self._listen_addr(given.listen_addr),
            default_addr_pool=given.default_addr_pool or self.default_addr_pool,
            subnet_size=size,
        )

    def _listen_addr(self, given: str) -> str:
        return self.listen_addr if self.listen_addr and given in ("", _ANYWHERE) else given
