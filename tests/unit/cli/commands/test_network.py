"""``network check`` and ``network capture``: the output, and which frames are captured."""

import itertools
import socket
import struct
import sys
import time
from ctypes import addressof, create_string_buffer
from ipaddress import ip_network
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner
from scapy.layers.inet import IP, TCP, UDP
from scapy.layers.inet6 import IPv6
from scapy.layers.l2 import ARP, Ether
from scapy.layers.vxlan import VXLAN

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.network import capture
from pyswarm.cli.commands.network.capture import decode, describe, frames
from pyswarm.cli.commands.network.check import matrix, report_lines, transport_rows, troubles, verdict
from pyswarm.cli.commands.network.packetfilter import bpf
from pyswarm.cli.main import root
from pyswarm.cli.shared.errors import UsageError

# Captured between two hosts: a ping from 10.0.1.7 to 10.0.1.8 and its answer, VNI 4097.
PING = bytes.fromhex(
    "6ed8a5fa659a26eaaddf6cf20800450000867b9d000040114775c0a89b01c0a89b02bbd812b50072b7d80800000000100100"
    "02420a00010702420a00010808004500005404344000400120670a0001080a000107080054be003d00001c4186c3" + "00" * 52
)
PONG = bytes.fromhex(
    "26eaaddf6cf26ed8a5fa659a0800450000860efe00004011b414c0a89b02c0a89b01bbd812b50072b7d80800000000100100"
    "02420a00010802420a0001070800450000543d430000400127580a0001070a00010800005cbe003d00001c4186c3" + "00" * 52
)
MAC = "02:00:00:00:00:01"
HOSTS = {"192.168.155.1": "h1", "192.168.155.2": "h2"}
NAMES = {"10.0.1.7": "web.3", "10.0.1.8": "client.1"}
MACS = {"02:42:0a:00:01:07": "web.3", "02:42:0a:00:01:08": "client.1"}


def frame(inner: Any, vni: int = 4097, port: int = 4789, outer: Any = None) -> bytes:
    outer = outer or IP(src="192.168.155.1", dst="192.168.155.2")
    return bytes(
        Ether(src=MAC, dst=MAC) / outer / UDP(sport=40000, dport=port) / VXLAN(vni=vni, flags="Instance") / inner
    )


def line(packet: bytes, port: int = 4789) -> str:
    decoded = decode(packet, port)
    assert decoded is not None
    return describe(decoded, HOSTS, NAMES, MACS, 250_000_999)[6:]


def inside(payload: Any, src: str = "02:42:0a:00:01:08", dst: str = "02:42:0a:00:01:07") -> Any:
    return Ether(src=src, dst=dst) / payload


def test_captured_frames_are_printed_with_the_names_of_hosts_and_tasks() -> None:
    assert line(PING) == "00.250000 h1 > h2  client.1 > web.3  ICMP echo-request"
    assert line(PONG) == "00.250000 h2 > h1  web.3 > client.1  ICMP echo-reply"


def test_captured_frames_are_printed_with_ports_sizes_and_unknown_addresses() -> None:
    syn = IP(src="10.0.1.8", dst="10.0.1.7") / TCP(sport=1234, dport=80, flags="S")
    assert line(frame(inside(syn))) == "00.250000 h1 > h2  client.1:1234 > web.3:80  TCP S, 0 bytes"
    data = IP(src="10.0.1.8", dst="10.0.1.7") / TCP(sport=1234, dport=80, flags="PA") / b"GET / HTTP/1.0\r\n\r\n"
    assert line(frame(inside(data))).endswith("TCP PA, 18 bytes")
    question = IP(src="10.0.1.99", dst="10.0.1.7") / UDP(sport=53, dport=5353) / b"abc"
    strange = frame(inside(question, src="02:42:0a:00:01:63"), outer=IP(src="192.0.2.1", dst="192.168.155.2"))
    assert line(strange) == "00.250000 192.0.2.1 > h2  10.0.1.99:53 > web.3:5353  UDP, 3 bytes"
    who = ARP(op=1, psrc="10.0.1.8", pdst="10.0.1.7")
    assert line(frame(inside(who))).endswith("client.1 > web.3  ARP request")
    assert " web.3  " in line(frame(inside(b"\x00\x01" * 20)))
    over6 = frame(inside(syn), port=4790, outer=IPv6(src="2001:db8::1", dst="2001:db8::2"))
    assert line(over6, 4790).startswith("00.250000 2001:db8::1 > 2001:db8::2  client.1:1234")


def test_packets_that_are_no_vxlan_have_no_vni() -> None:
    others = [Ether(src=MAC, dst=MAC) / IP() / TCP(dport=4790), Ether(src=MAC, dst=MAC) / ARP()]
    assert not [packet for packet in (PING, *map(bytes, others)) if "vni" in (decode(packet, 4790) or {})]
    for cut in range(0, len(PING), 7):
        decode(PING[:cut], 4789)


def test_the_kernel_passes_on_frames_of_one_network_only() -> None:
    """Runs the filter in the kernel, on a socket that needs no root."""
    program = b"".join(struct.pack("HBBI", *instruction) for instruction in bpf(4789, 4097))
    buffer = create_string_buffer(program)
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    with ours, theirs:
        attached = struct.pack("HL", len(program) // 8, addressof(buffer))
        ours.setsockopt(socket.SOL_SOCKET, 26, attached)
        ours.settimeout(1)
        options = IP(src="192.168.155.1", dst="192.168.155.2", options=[b"\x94\x04\x00\x00"])
        good = [
            PING,
            PONG,
            frame(inside(ARP())),
            frame(inside(ARP()), outer=options),
            frame(inside(ARP()), outer=IPv6(src="2001:db8::1", dst="2001:db8::2")),
        ]
        bad = [
            frame(inside(ARP()), vni=4098),
            frame(inside(ARP()), vni=4097 << 8 & 0xFFFFFF),
            frame(inside(ARP()), port=4790),
            frame(inside(ARP()), vni=4098, outer=IPv6(src="2001:db8::1", dst="2001:db8::2")),
            bytes(Ether(src=MAC, dst=MAC) / IP() / TCP(dport=4789) / bytes(40)),
            bytes(Ether(src=MAC, dst=MAC) / IPv6() / TCP(dport=4789) / bytes(40)),
            bytes(Ether(src=MAC, dst=MAC) / ARP()),
            b"\0" * 60,
        ]
        for packet in (*bad, *good):
            theirs.send(packet)
        assert [ours.recv(4096) for _ in good] == good


@pytest.mark.parametrize("link_bytes", [14, 0])
@pytest.mark.parametrize(
    ("subnet", "version", "one", "other", "foreign"),
    [
        ("10.0.1.0/24", IP, "10.0.1.7", "10.0.1.8", "10.0.2.8"),
        ("fd00:1::/64", IPv6, "fd00:1::7", "fd00:1::8", "fd00:2::8"),
    ],
)
def test_the_kernel_passes_on_a_routed_networks_packets_and_its_fallback(
    link_bytes: int, subnet: str, version: Any, one: str, other: str, foreign: str
) -> None:
    code = bpf(4789, 4097, ip_network(subnet), link_bytes)
    buffer = create_string_buffer(b"".join(struct.pack("HBBI", *instruction) for instruction in code))
    good = [bytes(inside(version(src=one, dst=other) / TCP())), PING]
    bad = [bytes(inside(version(src=a, dst=b) / TCP())) for a, b in ((one, foreign), (foreign, one))]
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    with ours, theirs:
        ours.setsockopt(socket.SOL_SOCKET, 26, struct.pack("HL", len(code), addressof(buffer)))
        ours.settimeout(1)
        for packet in (*bad, frame(inside(ARP()), vni=4098), *good):
            theirs.send(packet[14 - link_bytes :])
        assert [ours.recv(4096) for _ in good] == [packet[14 - link_bytes :] for packet in good]


@pytest.mark.parametrize("transport", ["routed", "encrypted"])
def test_packets_without_vxlan_are_printed_with_their_hosts(
    transport: str, capsys: pytest.CaptureFixture[str]
) -> None:
    entries = [
        {"Addr": "10.0.1.7", "Name": "web.3", "Node": "h2"},
        {"Addr": "10.0.1.8", "Name": "db.1", "Node": "h1"},
    ]
    found = {"Name": "app", "VNI": 4097, "Port": 4789, "Transport": transport, "Subnet": "10.0.1.0/24"}
    client: Any = SimpleNamespace(get=lambda _path: {**found, "Entries": entries})
    names = capture.NetworkNames(client, "app")
    assert names.show(bytes(inside(IP(src="10.0.1.8", dst="10.0.1.7") / UDP(sport=9, dport=99) / b"abc")), 0)
    assert capsys.readouterr().out.endswith(" h1 > h2  db.1:9 > web.3:99  UDP, 3 bytes\n")


def test_captured_frames_have_the_time_of_their_arrival() -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as ours, socket.socket(type=socket.SOCK_DGRAM) as theirs:
        ours.bind(("127.0.0.1", 0))
        ours.setsockopt(socket.SOL_SOCKET, 35, 1)
        # If nobody else needs timestamps, the kernel takes a moment to add them to packets.
        for _ in range(1000):
            theirs.sendto(b"", ours.getsockname())
            time.sleep(0.001)
            unread_ns = time.time_ns()
            if next(frames(ours, None))[0] < unread_ns:
                break
        began = time.time_ns()
        for number in range(3):
            theirs.sendto(bytes([number]), ours.getsockname())
        sent = time.time_ns()
        got = list(itertools.islice(frames(ours, None), 3))
    assert [frame for _, frame in got] == [b"\0", b"\1", b"\2"]
    times = [at_ns for at_ns, _ in got]
    assert [began, *times, sent] == sorted([began, *times, sent]), "not when they were read"


@pytest.mark.parametrize(
    ("options", "says"),
    [
        (("--count", "0"), "1 or more"), (("-c", "1_0"), "invalid syntax"), (("-c", "-1"), "invalid syntax"),
        (("--timeout", "0"), "such as 10"), (("--timeout", "nan"), "such as 10"),
        (("--timeout=-5",), "such as 10"), (("--timeout", ""), "such as 10"),
        (("--timeout", "9e99"), "such as 10"),
    ],
)  # fmt: skip
def test_a_capture_with_an_invalid_count_or_duration_is_refused(options: tuple[str, ...], says: str) -> None:
    error = CliRunner().invoke(root, ["network", "capture", "app", *options]).exception
    assert isinstance(error, UsageError)
    assert says in str(error)


def test_a_capture_without_root_or_scapy_is_refused_with_advice(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(capture.os, "geteuid", lambda: 1000)
    result = CliRunner().invoke(root, ["network", "capture", "app"])
    assert str(result.exception) == "capturing frames needs root: run the command as root"
    monkeypatch.setattr(capture.os, "geteuid", lambda: 0)
    monkeypatch.setitem(sys.modules, "scapy", None)
    result = CliRunner().invoke(root, ["network", "capture", "app"])
    assert f"{sys.executable} -m pip install scapy" in str(result.exception)
    monkeypatch.setattr(sys, "prefix", "/opt/pyswarm/20270101-120000")
    result = CliRunner().invoke(root, ["network", "capture", "app"])
    assert "'deploy/install.sh --upgrade --capture' in a clone" in str(result.exception)


@pytest.mark.parametrize("name", ["check", "capture"])
def test_the_help_of_network_commands_has_an_example(name: str) -> None:
    assert f"pyswarm network {name}" in CliRunner().invoke(root, ["network", name, "--help"]).output


# --- create


@pytest.mark.parametrize(
    ("options", "says"),
    [
        (("--gateway", "10.9.0.1"), "must have a corresponding subnet"),
        (("--ip-range", "10.9.0.0/25"), "must have a corresponding subnet"),
        (("--aux-address", "a=10.9.0.3"), "must have a corresponding subnet"),
        (("--subnet", "10.9.0.0/24", "--aux-address", "10.9.0.3"), "write NAME=IP"),
        (("--subnet", "10.9.0.0/24", "--aux-address", "=10.9.0.3"), "write NAME=IP"),
        (("--subnet", "10.9.0.0/24", *("--aux-address", "a=10.9.0.3") * 2), "the aux-address a is given twice"),
        (("--subnet", "10.9.0.0/24", *("--gateway", "10.9.0.3") * 2), "multiple gateways (10.9.0.3, 10.9.0.3)"),
    ],
)
def test_invalid_combinations_of_network_options_are_refused(options: tuple[str, ...], says: str) -> None:
    error = CliRunner().invoke(root, ["network", "create", "-d", "overlay", *options, "app"]).exception
    assert isinstance(error, UsageError)
    assert says in str(error)


# --- check


def node(
    name: str, error: str = "", findings: tuple[dict[str, Any], ...] = (), **ways: float | str
) -> dict[str, Any]:
    reached = [
        {"NodeID": f"id-{to}", "Ok": not isinstance(how, str), "RttMs": 0.0 if isinstance(how, str) else how,
         "Error": how if isinstance(how, str) else ""}
        for to, how in ways.items()
    ]  # fmt: skip
    return {
        "NodeID": f"id-{name}", "Hostname": name, "Error": error, "Reached": reached, "Findings": list(findings),
        "More": 0, "Asked": 0, "Compared": 0 if error else 10,
    }  # fmt: skip


def finding(repaired: bool, age_s: float = 0.0) -> dict[str, Any]:
    return {
        "Kind": "fdb", "What": "missing", "Text": "M behind A", "Network": "app", "Repaired": repaired,
        "AgeSeconds": age_s,
    }  # fmt: skip


def test_a_network_check_that_found_only_repaired_damage_reports_no_trouble() -> None:
    found = {"Nodes": [node("h10", h2=0.2), node("h2", "", (finding(True, 4.4), finding(True)), h10=1.234)]}
    assert matrix(found) == [["FROM \\ TO", "h2", "h10"], ["h2", "-", "1.23 ms"], ["h10", "0.20 ms", "-"]]
    assert report_lines(found)[-3:] == [
        "h2:",
        "  repaired 4 s ago: fdb missing (app): M behind A",
        "  repaired just now: fdb missing (app): M behind A",
    ]
    assert troubles(found) == []
    found["Nodes"][0]["Asked"] = 5
    assert verdict(found) == (
        "2 of 2 ways between 2 hosts work, 5 probes of containers on other hosts, 20 entries compared, "
        "2 repaired in the last five minutes"
    )


def test_a_network_check_names_what_is_still_broken() -> None:
    found = {
        "Nodes": [
            node("h1", "", (finding(False),), h2=0.1, h3="no answer"),
            node("h2", h1=0.1),
            node("h3", "down"),
        ]
    }
    assert matrix(found)[1:] == [
        ["h1", "-", "0.10 ms", "no answer"],
        ["h2", "0.10 ms", "-", "unknown"],
        ["h3", "?", "?", "-"],
    ]
    assert troubles(found) == [
        "no answer from h3",
        "nothing comes through from h1 to h3",
        "broken and not repaired on h1",
    ]
    lines = report_lines(found)
    assert "  BROKEN: fdb missing (app): M behind A" in lines
    assert "  did not answer: down" in lines


def test_a_network_check_names_containers_that_are_not_reached() -> None:
    text = "no answer from web.1 on h2 at 10.0.1.5, 02:42:0a:00:01:05"
    lost = {**finding(False), "Kind": "path", "What": "failed", "Text": text}
    found = {"Nodes": [node("h1", "", (lost,), h2=0.1), node("h2", h1=0.1), node("h3", "", (lost,))]}
    assert f"  BROKEN: path failed (app): {text}" in report_lines(found)
    assert troubles(found) == [f"containers are not reached (app: {text})"]


def test_a_network_check_of_many_hosts_prints_one_line_for_each() -> None:
    names = [f"h{n}" for n in range(1, 31)]
    found = {
        "Nodes": [
            node(name, **{o: "no answer" if o == "h7" else 0.5 for o in names if o != name})  # type: ignore[arg-type]
            for name in names
        ]
    }
    lines = report_lines(found)
    assert len(lines) == 31
    assert lines[1].split() == ["h1", "28", "of", "29", "0.50", "ms", "(h2)", "h7", "(no", "answer)"]
    assert "and 19 more" in troubles(found)[0]


def swarm(size: int, transports: Any) -> Any:
    """``transports`` returns (name, size that passes) for each transport from one host to another."""
    names = [f"h{n}" for n in range(1, size + 1)]
    nodes = [node(name, **{o: 0.5 for o in names if o != name}) for name in names]  # type: ignore[arg-type]
    for each in nodes:
        for probe in each["Reached"]:
            used = transports({each["Hostname"], probe["NodeID"].removeprefix("id-")})
            probe["Transports"] = [{"Name": name, "Ok": True, "Mtu": 1370, "PathMtu": mtu} for name, mtu in used]
    return {"Nodes": nodes}


def test_a_network_check_names_the_transports_of_each_pair() -> None:
    found = swarm(3, lambda pair: [("vxlan", 1370), ("relayed", 1300) if "h3" in pair else ("wireguard", 1370)])
    assert matrix(found)[1] == ["h1", "-", "0.50 ms vxlan+wireguard", "0.50 ms vxlan+relayed (MTU 1300)"]


def test_a_network_check_of_a_hundred_hosts_groups_transports_and_findings() -> None:
    found = swarm(100, lambda pair: [("vxlan", 1370), ("relayed" if "h7" in pair else "wireguard", 1370)])
    assert transport_rows(found)[1:] == [
        ["relayed", "all but h7", "h7"],
        ["relayed", "h7", "all but h7"],
        ["vxlan", "all", "all"],
        ["wireguard", "all but h7", "all but h7"],
    ]
    for each in found["Nodes"]:
        each["Findings"] = [{**finding(False), "Kind": "mtu"}]
    assert report_lines(found)[-2].endswith("h10 and 90 more:")
    assert troubles(found)[0].endswith("and 90 more are lost, as an MTU is too small")


@pytest.mark.parametrize("option", ["encrypted", "transport=routed"])
@pytest.mark.parametrize("driver", [(), ("-d", "overlay")])
def test_a_bridge_with_an_option_of_overlays_is_warned_of(
    monkeypatch: pytest.MonkeyPatch, option: str, driver: tuple[str, ...]
) -> None:
    monkeypatch.setattr(Client, "post", lambda *_args: {"Id": "abc"})
    result = CliRunner().invoke(root, ["network", "create", *driver, "--opt", option, "app"])
    assert (result.exit_code, result.stdout) == (0, "abc\n")
    assert ("use --driver overlay" in result.stderr) == (not driver)
