"""The settings in this host's configuration that the parts of the daemon use. Pure."""

from pathlib import Path

import msgspec

from pyswarm.agent.host.engine_monitor import ENGINE_TIMEOUT_S
from pyswarm.common.nodes.control import InitOptions, JoinOptions

#: Stock clients send their defaults whether or not anybody gave them.
DOCKERS_SUBNET_SIZE = 24
_ANYWHERE = InitOptions().listen_addr


class HostSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Settings that hold in whatever swarm the host is.

    ``mtu`` limits the packets of containers on cluster networks; 0: only the interface between hosts does. ``dns``
    are the name servers for names outside the cluster; empty: the host's own. ``transport`` is ``auto``, ``vxlan``
    or ``udp``. ``serves_service_metrics``: the metrics port has those of services and nodes.
    """

    engine_timeout_s: float = ENGINE_TIMEOUT_S
    log_level: str = "info"
    serves_service_metrics: bool = False
    mtu: int = 0
    transport: str = "auto"
    dns: tuple[str, ...] = ()
    #: Empty: those on the host's interfaces.
    public_addrs: tuple[str, ...] = ()
    volume_dir: str = ""
    volume_floor_bytes: int | None = None

    def volumes_for(self, data_dir: Path) -> Path:
        """The directory of volumes and backups. It is outside ``data_dir``, which leaving and cleaning empty."""
        return Path(self.volume_dir or f"{data_dir.absolute()}-volumes")


class Defaults(msgspec.Struct, frozen=True, kw_only=True):
    """Options of ``swarm init`` and ``swarm join`` that hold when the user does not give them, by the same names.

    Stock clients send their own defaults whether or not anybody gave them, so those count as not given.
    """

    advertise_addr: str = ""
    listen_addr: str = ""
    default_addr_pool: tuple[str, ...] = ()
    subnet_size: int = 0

    def of_join(self, given: JoinOptions) -> JoinOptions:
        """Returns the options of ``swarm join`` with these defaults."""
        return msgspec.structs.replace(
            given,
            advertise_addr=given.advertise_addr or self.advertise_addr,
            listen_addr=self._listen_addr(given.listen_addr),
        )

    def of_init(self, given: InitOptions) -> InitOptions:
        """Returns the options of ``swarm init`` with these defaults.

        A subnet size belongs to the pools given with it.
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
