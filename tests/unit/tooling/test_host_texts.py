"""Each parser of the host's own text raises only its declared error, and skips the lines that it cannot read.
``make fuzz`` gives the same parsers many more inputs.
"""

from contextlib import suppress

import pytest
from fuzz import of_firewalls, of_hosts
from fuzz.mutators import mutants
from fuzz.of_hosts import LINE_FORMATS
from hypothesis import given, settings
from hypothesis import strategies as st

from pyswarm.common.network.host_addresses import HostAddress, candidates, ip_objects
from pyswarm.common.system.cgroups import parse_cgroups
from pyswarm.common.system.mount_table import MountEntry, parse_mounts
from pyswarm.daemon.doctor.programs import listeners_in
from pyswarm.overlay.dns.upstream import name_servers_in
from pyswarm.overlay.linux.dockerd import start_time_in

TARGETS = {**of_firewalls.TARGETS, **of_hosts.TARGETS}
#: Names that users and containers choose, of parts that mean something in one of the formats.
_PIECES = (
    b" ",
    b"\t",
    b"\n",
    b"\r",
    b"\x1c",
    b"\xc2\x85",
    b"\xff",
    b"\\",
    b"\\040",
    b" - ",
    b":",
    b") Z ",
    b'"',
    b"a",
)
NAMES = st.lists(st.sampled_from(_PIECES), max_size=5).map(b"".join)


def decoded(name: bytes) -> str:
    return name.decode(errors="surrogateescape")


@pytest.mark.parametrize("name", TARGETS)
def test_a_parser_raises_only_its_declared_error(name: str) -> None:
    target = TARGETS[name]
    for data in target.seeds():
        target.run(data)
    for data in mutants(name, 2, range(50), target.seeds(), target.form):
        with suppress(*target.refusals):
            target.run(data)


@pytest.mark.parametrize("name", LINE_FORMATS)
@settings(max_examples=30)
@given(data=st.data())
def test_a_damaged_line_hides_no_other_line(name: str, data: st.DataObject) -> None:
    read, sample = LINE_FORMATS[name]
    lines = sample.split(b"\n")
    line = data.draw(st.sampled_from(lines))
    start, end = sorted(data.draw(st.integers(0, len(line))) for _ in range(2))
    damaged = line[:start] + data.draw(NAMES).replace(b"\n", b"") + line[end:]
    lines.insert(data.draw(st.integers(0, len(lines))), damaged)
    records = set(read(sample))
    assert len(records) >= 2
    assert records <= set(read(b"\n".join(lines)))


@given(NAMES, NAMES, st.sampled_from([b"", b" shared:7", b" shared:7 master:2"]))
def test_a_mount_may_have_any_path_and_source(name: bytes, source: bytes, tags: bytes) -> None:
    def escaped(field: bytes) -> bytes:
        return b"".join(b"\\%03o" % byte if byte in b" \t\n\\" else bytes([byte]) for byte in field)

    line = b"36 22 0:45 / /%s rw,nosuid%s - tmpfs %s rw\n" % (escaped(name), tags, escaped(source))
    mount = MountEntry(f"/{decoded(name)}", "tmpfs", decoded(source), ("rw", "nosuid"), "0:45")
    assert parse_mounts(line * 2) == [mount, mount]


def test_a_mount_whose_type_cannot_be_read_is_still_a_mount() -> None:
    assert [(mount.point, mount.type) for mount in parse_mounts(b"36 22 0:45 / /mnt rw ?\n")] == [("/mnt", "")]


@given(NAMES)
def test_a_process_and_its_cgroup_may_have_any_name(name: bytes) -> None:
    assert start_time_in(of_hosts.STAT.replace(b"docker) d (1", name)) == "8812"
    name = name.replace(b"\n", b"")
    assert parse_cgroups(b"0::/%s\n3:cpu:/\n" % name) == [("", f"/{decoded(name)}"), ("cpu", "/")]
    (listener,) = listeners_in(f'tcp LISTEN 0 1 *:80 *:* users:(("{decoded(name)}",pid=7,fd=3))\n')
    assert (listener.port, listener.program, listener.pid) == (80, decoded(name), 7)


def test_an_interface_with_a_control_character_in_its_name_is_listed() -> None:
    output = '[{"ifname":"a\x01b","addr_info":[{"family":"inet","local":"192.0.2.1"}]},{}]'
    assert candidates(ip_objects(output)) == (HostAddress("a\x01b", "192.0.2.1"),)


@pytest.mark.parametrize(
    "line", ["nameserver 192.0.2.1%eth0", "nameserver fe80::1%a..b", "#\fnameserver 192.0.2.1"]
)
def test_a_name_server_that_cannot_be_asked_is_left_out(line: str) -> None:
    assert name_servers_in(f"{line}\nnameserver 192.0.2.53\n", "") == (("192.0.2.53", 53),)
