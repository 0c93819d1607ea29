"""Reads the options of ``pyswarmd``, from the command line or else from the configuration file, by the same names.

Settings of the engine, such as registry mirrors and log drivers, belong in its own ``daemon.json``.
"""

import argparse
import difflib
import grp
import ipaddress
import re
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

import msgspec

from pyswarm.agent.host.engine_monitor import ENGINE_TIMEOUT_S
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.nodes.public_addrs import MAX_PUBLIC_ADDRS, parse_public_addr
from pyswarm.common.system.listener import DOCKER_GROUP
from pyswarm.common.text import excerpt, is_number
from pyswarm.common.values.sizes import parse_size
from pyswarm.common.version import VERSION
from pyswarm.daemon.addresses import endpoint_of
from pyswarm.daemon.configfile import ConfigFile, read_config
from pyswarm.daemon.hostsettings import Defaults, HostSettings
from pyswarm.daemon.membership.init_options import check_pools
from pyswarm.daemon.metricsserver import METRICS_PORT, read_token
from pyswarm.gateway.auth.tls_listener import TLSFiles, server_context
from pyswarm.manager.resources.allocator.subnets import MAX_MTU, MIN_MTU

CONFIG_FILE = Path("/etc/pyswarm/pyswarmd.toml")
_LOG_LEVELS = ("debug", "info", "warning", "error")
_TRANSPORTS = ("auto", "vxlan", "udp")
_INTERFACE = re.compile(r"[^\s/:\"']{1,15}")
_MAX_DNS = 3


class DaemonOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of ``pyswarmd``, from its command line and its configuration file.

    The fields from ``advertise_addr`` to ``default_addr_pool_mask_length`` are defaults for ``swarm init`` and
    ``swarm join``. The other fields concern this host.
    """

    data_dir: str = "/var/lib/pyswarm"
    run_dir: str = "/run/pyswarm"
    #: The directory for volumes and backups. If empty, a directory beside the data directory is used.
    volume_dir: str = ""
    #: The bytes to keep free on the volumes' disk. With None, the amount depends on the size of the disk.
    volume_min_free: int | None = None
    engine: str = "unix:///var/run/docker.sock"
    engine_timeout: int = int(ENGINE_TIMEOUT_S)
    log_level: str = "info"
    #: Empty: no metrics are served.
    metrics_addr: str = f"0.0.0.0:{METRICS_PORT}"
    #: The file with the bearer token for the metrics. If empty, whoever reaches the port may read them.
    metrics_token_file: str = ""
    service_metrics: str = "auto"
    #: The group that may use the API's Unix sockets besides root; empty: no group.
    socket_group: str = DOCKER_GROUP
    #: Empty: the API is served on Unix sockets only.
    api_addr: str = ""
    tlscacert: str = ""
    tlscert: str = ""
    tlskey: str = ""
    #: An upper limit for the MTU of containers on cluster networks; 0 means what the interface between hosts
    #: allows.
    mtu: int = 0
    transport: str = "auto"
    #: The name servers for names outside the swarm. If empty, this host's name servers are used.
    dns: tuple[str, ...] = ()
    #: The addresses at which clients reach this host. If empty, the public addresses of its interfaces are used.
    public_addr: tuple[str, ...] = ()
    advertise_addr: str = ""
    listen_addr: str = ""
    default_addr_pool: tuple[str, ...] = ()
    default_addr_pool_mask_length: int = 0
    #: Only on the command line: remove what pyswarm made on this host, except images, volumes and backups, and
    #: end.
    clean: bool = False
    remove_saved_rules: bool = False
    close_isolated_networks: bool = False
    stop_containers: bool = False
    force: bool = False

    @property
    def serves_service_metrics(self) -> bool:
        """Whether the metrics port may name users' services and domains."""
        return bool(self.metrics_token_file) if self.service_metrics == "auto" else self.service_metrics == "on"

    @property
    def host_settings(self) -> HostSettings:
        """The options that apply to this host in whichever swarm it is."""
        return HostSettings(
            engine_timeout_s=self.engine_timeout,
            log_level=self.log_level,
            serves_service_metrics=self.serves_service_metrics,
            mtu=self.mtu,
            transport=self.transport,
            dns=self.dns,
            public_addrs=self.public_addr,
            volume_dir=self.volume_dir,
            volume_floor_bytes=self.volume_min_free,
        )

    @property
    def defaults(self) -> Defaults:
        """The defaults for ``swarm init`` and ``swarm join``."""
        return Defaults(
            advertise_addr=self.advertise_addr,
            listen_addr=self.listen_addr,
            default_addr_pool=self.default_addr_pool,
            subnet_size=self.default_addr_pool_mask_length,
        )

    @property
    def tls(self) -> TLSFiles | None:
        """The CA, certificate and key files for the API over TCP. None if they are not configured, in which case
        the API admits clients with a user's certificate that the swarm itself has issued.
        """
        return TLSFiles(self.tlscacert, self.tlscert, self.tlskey) if self.tlscacert else None


def _text(text: str) -> str:
    if not text.strip():
        raise ValueError("must not be empty")
    return text


def _endpoint(text: str) -> str:
    if text:
        endpoint_of(text)
    return text


def _group(text: str) -> str:
    try:
        if text not in ("", DOCKER_GROUP):
            grp.getgrnam(text)
    except KeyError:
        raise ValueError("must be a group of this host") from None
    return text


def _address_or_interface(text: str) -> str:
    """Returns ``text`` if it has the form of an address or an interface name, with an optional port. Raises
    ValueError otherwise.

    Its existence is checked only when it is needed, as an interface may come up after the daemon.
    """
    host, colon, port = text.rpartition(":")
    if colon and not (is_number(port) and len(port) <= 5 and 0 < int(port) < 65535):
        raise ValueError("must have a port from 1 to 65534 after the colon")
    if not _INTERFACE.fullmatch(host if colon else text):
        raise ValueError("must be an IPv4 address or an interface of this host, with :PORT or without")
    return text


def _one_of(choices: Sequence[str]) -> Callable[[str], str]:
    def read(text: str) -> str:
        if text.lower() not in choices:
            raise ValueError(f"must be one of {', '.join(choices)}")
        return text.lower()

    return read


def _number(low: int, high: int, what: str) -> Callable[[str], int]:
    def read(text: str) -> int:
        if not is_number(text) or len(text) > 9 or not low <= int(text) <= high:
            raise ValueError(f"must be {what} from {low} to {high}")
        return int(text)

    return read


def _seconds(text: str) -> int:
    if not is_number(text) or len(text) > 9:
        raise ValueError("must be a whole number of seconds")
    return int(text)


def _size(text: str) -> int:
    try:
        return parse_size(text)
    except ValueError:
        raise ValueError("must be a size, such as 5G") from None


def _name_server(text: str) -> str:
    try:
        return str(ipaddress.ip_address(text))
    except ValueError:
        raise ValueError("must be the IP address of a name server") from None


def _pool(text: str) -> str:
    try:
        return str(ipaddress.IPv4Network(text))
    except ValueError:
        raise ValueError("must be a subnet, such as 10.20.0.0/16") from None


class _Option(NamedTuple):
    """Declares one option of ``pyswarmd``, for both the command line and the configuration file.

    ``read`` turns a text into the option's value, or raises a ValueError that says what is expected.
    """

    name: str
    metavar: str
    read: Callable[[str], Any]
    help: str
    number: bool = False
    many: bool = False

    @property
    def field(self) -> str:
        return self.name.replace("-", "_")

    @property
    def described(self) -> str:
        default = getattr(DaemonOptions(), self.field)
        return f"{self.help} [{default}]" if default else self.help

    def parse(self, text: str) -> Any:
        """Parses the option's value from the command line. Raises ArgumentTypeError."""
        try:
            return self.read(text)
        except ValueError as exc:
            raise argparse.ArgumentTypeError(f'it {exc}, not "{excerpt(text)}"') from exc

    def of_toml(self, value: Any) -> Any:
        """Checks and converts the option's value from the configuration file. Raises ValueError."""
        if self.many:
            if not isinstance(value, list) or not all(isinstance(item, str) for item in value):
                raise ValueError('must be a list of strings: ["...", "..."]')
            return tuple(self._read(item) for item in value)
        if self.number:
            if not isinstance(value, int) or isinstance(value, bool):
                raise ValueError("must be a whole number, without quotes")
            return self._read(str(value))
        if not isinstance(value, str):
            raise ValueError('must be a string in "quotes"')
        return self._read(value)

    def _read(self, text: str) -> Any:
        try:
            return self.read(text)
        except ValueError as exc:
            raise ValueError(f'{exc}, not "{excerpt(text)}"') from exc


_OPTIONS = (
    _Option("data-dir", "DIR", _text, "directory for persistent state"),
    _Option("run-dir", "DIR", _text, "directory for sockets and PID files"),
    _Option("volume-dir", "DIR", _text,
            "directory for volumes with a size and for backups [the data directory's path plus -volumes]"),
    _Option("volume-min-free", "BYTES", _size,
            "space to keep free on the disk of --volume-dir [10% of the disk, from 1G to 10G]"),
    _Option("engine", "URL", _text, "address of the Docker Engine"),
    _Option("engine-timeout", "SECONDS", _seconds,
            "how long the engine may be down before this host's tasks are rescheduled", number=True),
    _Option("log-level", "LEVEL", _one_of(_LOG_LEVELS),
            f"{', '.join(_LOG_LEVELS[:-1])} or {_LOG_LEVELS[-1]}; on a terminal, the default is warning"),
    _Option("metrics-addr", "HOST:PORT", _endpoint, "address that serves /metrics; empty to disable"),
    _Option("metrics-token-file", "FILE", _text, "file with the bearer token that /metrics requires"),
    _Option("service-metrics", "WHEN", _one_of(("auto", "on", "off")),
            "whether /metrics names services and domains: on, off, or auto for only with a token"),
    _Option("socket-group", "GROUP", _group,
            "group that may use the API socket; empty for root only"),
    _Option("api-addr", "HOST:PORT", _endpoint,
            "also serve the API over TLS here, to the swarm's users or to clients signed by --tlscacert"),
    _Option("tlscacert", "FILE", _text, "trust client certificates signed by this CA"),
    _Option("tlscert", "FILE", _text, "server certificate of the API"),
    _Option("tlskey", "FILE", _text, "private key of --tlscert"),
    _Option("mtu", "BYTES", _number(MIN_MTU, MAX_MTU, "a number"),
            "MTU of containers on the swarm's networks; set it if the path between hosts has a smaller MTU than "
            "this host's interface", number=True),
    _Option("transport", "NAME", _one_of(_TRANSPORTS),
            "vxlan for the kernel's VXLAN, udp for a slower forwarder in userspace, or auto for udp only if the "
            "kernel has no VXLAN"),
    _Option("dns", "ADDR", _name_server,
            "DNS server for names outside the swarm, instead of the host's; can be repeated",
            many=True),
    _Option("public-addr", "ADDR", parse_public_addr,
            "address at which clients reach this host, if it is on none of its interfaces; can be repeated",
            many=True),
    _Option("advertise-addr", "ADDR", _address_or_interface, "default for 'swarm init' and 'swarm join'"),
    _Option("listen-addr", "ADDR", _address_or_interface, "default for 'swarm init' and 'swarm join'"),
    _Option("default-addr-pool", "CIDR", _pool, "default for 'swarm init'; can be repeated", many=True),
    _Option("default-addr-pool-mask-length", "BITS", _number(1, 29, "a number"),
            "default for 'swarm init'", number=True),
)  # fmt: skip
_BY_NAME = {option.name: option for option in _OPTIONS}


class _OptionParser(argparse.ArgumentParser):
    """An argument parser that reports an error in one line, without the usage."""

    def error(self, message: str) -> NoReturn:
        self.exit(2, f"{self.prog}: {message}\n")


def parse_args(argv: Sequence[str]) -> DaemonOptions:
    """Returns the options that the command line and the configuration file give.

    Ends the process with one line and exit code 2 when they are wrong.
    """
    try:
        return options_of(argv)
    except InvalidArgument as exc:
        print(f"pyswarmd: {exc}", file=sys.stderr)
        sys.exit(2)


def options_of(argv: Sequence[str]) -> DaemonOptions:
    """Returns the options from the command line ``argv`` and the configuration file; the command line takes
    precedence.

    Raises InvalidArgument for an error in the file, or for options that contradict each other or cannot be used. A
    malformed command line ends the process.
    """
    given = {name: value for name, value in vars(_parser().parse_args(argv)).items() if value is not None}
    path = given.pop("config", None)
    file = read_config(Path(path or CONFIG_FILE), must_exist=path is not None)
    written = {_BY_NAME[key].field: value for key, value in _values_of(file).items()}
    given = {name: tuple(value) if isinstance(value, list) else value for name, value in given.items()}
    # On a terminal, log lines would appear amid the output of the commands that people type there.
    terminal_defaults = {"log_level": "warning"} if sys.stderr.isatty() else {}
    options = DaemonOptions(**{**terminal_defaults, **written, **given})
    if (problem := _first_problem(options)) is not None:
        name, text = problem
        field = name.replace("-", "_")
        if field in written and field not in given:
            raise file.wrong(name, text)
        raise InvalidArgument(text)
    return options


def _parser() -> argparse.ArgumentParser:
    parser = _OptionParser(
        prog="pyswarmd",
        description="The pyswarm daemon: makes this Docker host a member of a swarm. Each option can also be "
        'set in the configuration file, as in log-level = "debug"',
        epilog="example: pyswarmd --engine unix:///var/run/docker.sock",
    )
    parser.add_argument("--config", metavar="FILE", help=f"the configuration file [{CONFIG_FILE}]")
    for option in _OPTIONS:
        parser.add_argument(
            f"--{option.name}",
            type=option.parse,
            metavar=option.metavar,
            help=option.described.replace("%", "%%"),
            action="append" if option.many else "store",
        )
    parser.add_argument(
        "--clean",
        action="store_true",
        default=None,
        help="remove everything that pyswarm created on this host, including its swarm membership, and exit",
    )
    parser.add_argument(
        "--force",
        action="store_true",
        default=None,
        help="allow --clean on a manager, whose state may be the only copy",
    )
    parser.add_argument(
        "--remove-saved-rules",
        action="store_true",
        default=None,
        help="remove the rules of pyswarm and the engine that were loaded with a saved nftables ruleset, and exit",
    )
    parser.add_argument(
        "--close-isolated-networks",
        action="store_true",
        default=None,
        help="cut off the containers on isolated networks until the daemon starts, as at boot, and exit",
    )
    parser.add_argument(
        "--stop-containers",
        action="store_true",
        default=None,
        help="stop pyswarm's containers, as before the host shuts down, and exit",
    )
    parser.add_argument("--version", action="version", version=f"pyswarmd {VERSION}")
    return parser


def _values_of(file: ConfigFile) -> dict[str, Any]:
    """Returns the checked values of the configuration file, by option name. Raises InvalidArgument."""
    found = {}
    for key, value in file.values.items():
        option = _BY_NAME.get(key)
        if option is None:
            near = difflib.get_close_matches(key, _BY_NAME, 1)
            known = f'did you mean "{near[0]}"?' if near else f"the options are {', '.join(_BY_NAME)}"
            raise file.wrong(key, f'there is no option "{excerpt(key)}"; {known}')
        try:
            found[key] = option.of_toml(value)
        except ValueError as exc:
            raise file.wrong(key, f"{key} {exc}") from exc
    return found


def _first_problem(options: DaemonOptions) -> tuple[str, str] | None:
    """Returns the name of the first option that conflicts with other options or cannot be used, with the error
    message. Returns None if there is no such option.
    """
    tls = {"tlscacert": options.tlscacert, "tlscert": options.tlscert, "tlskey": options.tlskey}
    if options.api_addr:
        missing = [name for name, value in tls.items() if not value]
        if 0 < len(missing) < len(tls):
            return "api-addr", f"api-addr needs {', '.join(missing)} as well, or none of {', '.join(tls)}"
        try:
            if options.tls is not None:
                server_context(options.tls)
        except InvalidArgument as exc:
            return "api-addr", f"api-addr cannot be served: {exc}"
    elif given := next((name for name, value in tls.items() if value), ""):
        return given, f"{given} is for the API over TCP, which only api-addr turns on"
    if options.metrics_token_file and not read_token(options.metrics_token_file):
        return "metrics-token-file", f"metrics-token-file has no token: {options.metrics_token_file}"
    if len(options.dns) > _MAX_DNS:
        return "dns", f"dns has {len(options.dns)} name servers; at most {_MAX_DNS} are asked"
    if len(options.public_addr) > MAX_PUBLIC_ADDRS:
        return "public-addr", f"public-addr may have at most {MAX_PUBLIC_ADDRS} addresses"
    try:
        check_pools(options.default_addr_pool, options.default_addr_pool_mask_length)
    except InvalidArgument as exc:
        return "default-addr-pool", str(exc)
    return None
