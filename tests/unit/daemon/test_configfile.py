"""The configuration file and the command line: which one wins, and the error for each mistake."""

import re
from pathlib import Path

import pytest
from support.pki import Pki

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.nodes.control import InitOptions, JoinOptions
from pyswarm.daemon.hostsettings import Defaults
from pyswarm.daemon.options import DaemonOptions, options_of, parse_args

EVERYTHING = """\
# This host
data-dir = "/srv/pyswarm"
run-dir = "/run/other"
engine = "unix:///run/docker.sock"
engine-timeout = 30
log-level = "debug"
metrics-addr = "127.0.0.1:9400"
mtu = 1400
dns = [
  "192.0.2.53",  # the first
  "2001:db8::53",
]
advertise-addr = "eth1"
listen-addr = "eth1:12000"
default-addr-pool = ["10.20.0.0/16"]
default-addr-pool-mask-length = 22
transport = "udp"
"""
READ = DaemonOptions(
    data_dir="/srv/pyswarm",
    run_dir="/run/other",
    engine="unix:///run/docker.sock",
    engine_timeout=30,
    log_level="debug",
    metrics_addr="127.0.0.1:9400",
    mtu=1400,
    transport="udp",
    dns=("192.0.2.53", "2001:db8::53"),
    advertise_addr="eth1",
    listen_addr="eth1:12000",
    default_addr_pool=("10.20.0.0/16",),
    default_addr_pool_mask_length=22,
)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """The path of the configuration file."""
    return tmp_path / "pyswarmd.toml"


@pytest.mark.parametrize(
    "content",
    [
        EVERYTHING.encode(),
        EVERYTHING.replace("\n", "\r\n").encode(),
        EVERYTHING.encode("utf-8-sig"),
        EVERYTHING.encode("utf-16"),
    ],
    ids=["as it is", "Windows' lines", "with a mark", "UTF-16"],
)
def test_a_configuration_file_is_read_in_usual_encodings_and_with_windows_line_ends(
    path: Path, content: bytes
) -> None:
    path.write_bytes(content)
    assert options_of(["--config", str(path)]) == READ


def test_a_file_with_the_former_name_of_the_engine_timeout_is_told_the_present_name(path: Path) -> None:
    path.write_text("mtu = 1400\nengine-patience = 30\n")
    with pytest.raises(InvalidArgument, match=r'line 2: there is no option .*; did you mean "engine-timeout"\?'):
        options_of(["--config", str(path)])
    path.write_text("engine-timeout = 30")
    assert options_of(["--config", str(path)]).host_settings.engine_timeout_s == 30


def test_on_a_terminal_only_problems_are_logged_unless_asked(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path.write_text("")
    file = ["--config", str(path)]
    assert options_of(file).log_level == "info"
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    assert options_of(file).log_level == "warning"
    assert options_of([*file, "--log-level", "info"]).log_level == "info"
    path.write_text('log-level = "debug"')
    assert options_of(file).log_level == "debug"


def test_the_command_line_takes_precedence_over_the_file(path: Path) -> None:
    path.write_text(EVERYTHING)
    given = options_of(["--config", str(path), "--mtu", "1300", "--dns", "192.0.2.1", "--metrics-addr", ""])
    assert (given.mtu, given.dns, given.metrics_addr) == (1300, ("192.0.2.1",), "")
    assert given.data_dir == READ.data_dir


@pytest.mark.parametrize(
    ("text", "line", "said"),
    [
        ('mtu = 1400\n\nmetric-addr = "x"', 3, 'there is no option "metric-addr"; did you mean "metrics-addr"?'),
        ("mirrors = []", 1, 'there is no option "mirrors"; the options are data-dir, '),
        (
            'dns = [\n"192.0.2.1",\n]\n[log]\nlevel = "info"',
            4,
            'there is no option "log"; the options are data-dir, ',
        ),
        ('mtu = "1400"', 1, "mtu must be a whole number, without quotes"),
        ("mtu = true", 1, "mtu must be a whole number, without quotes"),
        ("mtu = 100", 1, 'mtu must be a number from 576 to 65535, not "100"'),
        ('metrics-token-file = "/nowhere/token"', 1, "metrics-token-file has no token: /nowhere/token"),
        ('socket-group = "no such group"', 1, 'socket-group must be a group of this host, not "no such group"'),
        ("metrics-addr = 9323", 1, 'metrics-addr must be a string in "quotes"'),
        ('metrics-addr = "9323"', 1, 'metrics-addr must look like 192.0.2.1:9323, not "9323"'),
        ('transport = "tcp"', 1, "transport must be one of auto, vxlan, udp"),
        ('log-level = "loud"', 1, "log-level must be one of debug, info, warning, error"),
        ('dns = "192.0.2.1"', 1, "dns must be a list of strings"),
        ('#\ndns = ["192.0.2.1",\n"here"]', 2, 'dns must be the IP address of a name server, not "here"'),
        ('dns = ["192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"]', 1, "dns has 4 name servers; at most 3"),
        ("advertise-addr = eth1", 1, 'this is not a value: a string must be in "quotes"'),
        ("\nadvertise-addr = \u201ceth1\u201d", 2, "there is a curly quote, where a plain one belongs"),
        ("mtu =\u00a01400", 1, "there is a non-breaking space, where a plain one belongs"),
        ('advertise-addr = "a b"', 1, "advertise-addr must be an IPv4 address or an interface"),
        ("mtu = 1400\nmtu = 1500", 2, "this key is already in the file"),
        ('default-addr-pool = ["10.0.0.0/28"]', 1, "it has no room for a subnet of /24"),
        (
            '\napi-addr = "0.0.0.0:2376"\ntlskey = "/x"',
            2,
            "api-addr needs tlscacert, tlscert as well, or none of tlscacert, tlscert, tlskey",
        ),
        ('tlscert = "/x"', 1, "tlscert is for the API over TCP, which only api-addr turns on"),
    ],
)
def test_an_invalid_setting_is_refused_with_its_line(path: Path, text: str, line: int, said: str) -> None:
    path.write_text(text)
    with pytest.raises(InvalidArgument, match=re.escape(f"{path}, line {line}: ") + ".*" + re.escape(said)):
        options_of(["--config", str(path)])


@pytest.mark.parametrize(
    ("content", "said"),
    [
        ("# ok\n# caf\u00e9".encode("latin-1"), "this is not UTF-8; save the file in that encoding"),
        ("\nmtu = 1400".encode("utf-16-le"), "Invalid statement"),
        (b"mtu = 1400\r\ncolour = 1\r\n", 'there is no option "colour"'),
    ],
    ids=["Latin-1", "UTF-16 without a mark", "Windows' lines"],
)
def test_an_error_names_its_line_in_any_encoding(path: Path, content: bytes, said: str) -> None:
    path.write_bytes(content)
    with pytest.raises(InvalidArgument, match=f"line 2: {said}"):
        options_of(["--config", str(path)])


def test_the_api_over_tcp_needs_readable_certificate_files(path: Path, tmp_path: Path) -> None:
    Pki().identity("manager").save(tmp_path)
    lines = ['api-addr = "0.0.0.0:2376"', f'tlscacert = "{tmp_path}/ca.crt"', f'tlskey = "{tmp_path}/node.key"']
    path.write_text("\n".join([*lines, f'tlscert = "{tmp_path}/node.crt"']))
    assert options_of(["--config", str(path)]).tls.certificate == f"{tmp_path}/node.crt"
    path.write_text("\n".join([*lines, f'tlscert = "{tmp_path}/other.crt"']))
    with pytest.raises(InvalidArgument, match=f"line 1: api-addr cannot be served: .*{tmp_path}/other.crt"):
        options_of(["--config", str(path)])


@pytest.mark.parametrize(
    ("argv", "said"),
    [
        (["--mtu", "x"], 'argument --mtu: it must be a number from 576 to 65535, not "x"'),
        (["--nothing"], "unrecognized arguments: --nothing"),
        (["--config", "/nowhere/file"], "there is no configuration file /nowhere/file"),
    ],
)
def test_an_invalid_option_ends_the_daemon_with_an_error_of_one_line(
    argv: list[str], said: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as end:
        parse_args(argv)
    assert (end.value.code, capsys.readouterr().err) == (2, f"pyswarmd: {said}\n")


def test_swarm_commands_take_missing_options_from_the_hosts_configuration() -> None:
    defaults = Defaults(
        advertise_addr="eth1", listen_addr="eth1:12000", default_addr_pool=("10.20.0.0/16",), subnet_size=22
    )
    # What stock clients send when nobody gives anything.
    taken = defaults.of_init(InitOptions(listen_addr="0.0.0.0:2377", subnet_size=24))
    assert (taken.advertise_addr, taken.listen_addr) == ("eth1", "eth1:12000")
    assert (taken.default_addr_pool, taken.subnet_size) == (("10.20.0.0/16",), 22)
    given = InitOptions(advertise_addr="eth0", listen_addr="eth0", default_addr_pool=("10.9.0.0/16",))
    assert defaults.of_init(given) == given
    joining = JoinOptions(remote_addrs=("192.0.2.1",), token="t")
    assert defaults.of_join(joining).advertise_addr == "eth1"
    assert Defaults().of_join(joining) == joining
