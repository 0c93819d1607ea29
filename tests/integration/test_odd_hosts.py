"""The real programs and the kernel, with names and comments that are hard to read."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest
from support.env import require_binary
from support.overlay_net import run

from pyswarm.common.system.interfaces import links, route_device
from pyswarm.overlay.enginerules import plan
from pyswarm.overlay.enginerules.saved import make_readable
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.firewall import plan as firewall
from pyswarm.overlay.firewall.host import change_firewalls
from pyswarm.overlay.firewall.iptables import keep_user_chain, restore_rules, saved_rules
from pyswarm.overlay.host.hostroutes import host_routes
from pyswarm.overlay.linux.bridge_nf import spare_overlay_bridges
from pyswarm.overlay.linux.linkchanges import LinkChanges
from pyswarm.overlay.linux.links import bridge_links
from pyswarm.overlay.linux.rtnetlink import RouteSocket
from pyswarm.overlay.shaping.plan import parse_alias
from pyswarm.overlay.shaping.traffic_control import open_shaper

pytestmark = [pytest.mark.integration_netns, pytest.mark.usefixtures("machine")]

COMMENTS = ("one\n-A INPUT -j ACCEPT\nCOMMIT\n*nat\n:\ntwo", "a \"b\" \\ 'c'", "a\rb\udcff\x85", "--comment", "")


@pytest.fixture(autouse=True)
def programs() -> None:
    require_binary("nft", "iptables-nft", "iptables-legacy", "unshare")


def load(ruleset: bytes) -> None:
    subprocess.run(["nft", "-f", "-"], input=ruleset, check=True)


def ruleset() -> bytes:
    return subprocess.run(["nft", "list", "ruleset"], capture_output=True, check=True).stdout


def replace_program(monkeypatch: pytest.MonkeyPatch, path: Path, script: str) -> None:
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    monkeypatch.setenv("PATH", str(path.parent), prepend=os.pathsep)


def in_own_process(script: str) -> str:
    """Runs a script that a fault in libnftables would end, and returns its output."""
    return run(sys.executable, "-c", script)


@pytest.mark.parametrize("program", ["iptables-nft", "iptables-legacy"])
def test_odd_iptables_rules_are_read_and_kept(program: str) -> None:
    run(program, "-N", "DOCKER")
    run(program, "-A", "INPUT", "-i", '"a', "-p", "udp", "--dport", "9:5", "-j", "DROP")
    for chain in ("INPUT", "DOCKER"):
        run(program, "-A", chain)
        for comment in COMMENTS:
            run(program, "-A", chain, "-m", "comment", "--comment", comment, "-j", "DROP")
    known = plan.parse(saved_rules(program))
    assert [len(known["filter"][chain]) for chain in ("INPUT", "DOCKER")] == [7, 6]

    assert change_firewalls(firewall.additions).changed
    assert not change_firewalls(firewall.removals).errors
    assert plan.parse(saved_rules(program)) == known

    run(program, "-F", "DOCKER")
    seen = plan.parse(saved_rules(program))
    restore_rules(plan.restoration(plan.lost(known, seen), known, seen), program)
    assert plan.parse(saved_rules(program))["filter"]["DOCKER"] == [
        rule for rule in known["filter"]["DOCKER"] if "\n" not in rule
    ]


def test_a_name_that_is_not_utf8_ends_no_process_and_hides_no_other_table() -> None:
    run("iptables-nft", "-N", "a\udcffb")
    base = b"type filter hook input priority 0; policy drop;"
    load(
        b'table ip odd { chain c { %s iifname "a\xffb" accept; }; }\ntable ip plain { chain c { %s }; }'
        % (base, base)
    )
    printed = in_own_process("""
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.firewall.host import read_firewalls
from pyswarm.overlay.linux.nft import Nft
print([chain.table for chain in read_firewalls().chains if chain.program == "nft"])
try:
    Nft().listing("table", "ip", "odd")
except OverlayError:
    print("refused")
""")
    # Later releases of nftables may be able to list the odd table.
    assert printed.splitlines() in (["['ip plain']", "refused"], ["['ip odd', 'ip plain']"])


def test_a_chain_whose_name_looks_like_a_command_is_left_alone() -> None:
    chain = {"name": "c accept; flush ruleset #", "type": "filter", "hook": "input", "prio": 0, "policy": "drop"}
    load(b"table ip t { chain c { }; }")
    added = {"nftables": [{"add": {"chain": {"family": "ip", "table": "t", **chain}}}]}
    run("nft", "-j", "-f", "-", stdin=msgspec.json.encode(added).decode())
    before = ruleset()
    (error,) = change_firewalls(firewall.additions).errors
    assert "is left alone" in error
    assert ruleset() == before


def test_the_admins_rules_are_moved_with_their_bytes_or_not_at_all() -> None:
    load(b"""table ip filter {
        chain own { tcp dport 1 drop comment "two\nlines"; }
        chain INPUT {
            type filter hook input priority 0; policy drop;
            tcp dport { 22, 80 } accept comment "B\xfcro"
            jump own
        }
    }""")
    before = ruleset()
    with pytest.raises(OverlayError, match="delete it first") as refusal:
        make_readable()
    assert ruleset() == before
    run(*str(refusal.value).split("'")[1].split())
    make_readable()
    assert b'accept comment "B\xfcro"' in ruleset().partition(b"table ip saved_filter")[2]


def test_nothing_is_deleted_while_a_table_cannot_be_listed(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    load(b"table ip nat { }\ntable ip filter { chain DOCKER { tcp dport { 1, 2 } accept; }; }")
    before = ruleset()
    fails_for_nat = f'case "$*" in *nat) kill -KILL $$ ;; esac; exec {shutil.which("nft")} "$@"'
    replace_program(monkeypatch, tmp_path / "nft", fails_for_nat)
    with pytest.raises(OverlayError, match="nftables refused"):
        make_readable()
    assert ruleset() == before


def test_a_chain_is_not_taken_for_empty_when_iptables_is_killed(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    replace_program(monkeypatch, tmp_path / "iptables", "kill -KILL $$")
    with pytest.raises(OverlayError, match="cannot be read: it has ended with exit code -9"):
        keep_user_chain(False)


def test_interfaces_of_any_name_are_listed_and_can_be_reported() -> None:
    for number, name in enumerate(("a\x01b", "c\udcffd")):
        run("ip", "link", "add", name, "up", "type", "bridge")
        run("ip", "addr", "add", f"10.9.{number}.1/24", "dev", name)
    assert {"a\x01b", "c\ufffdd"} <= {link.get("ifname") for link in links()}
    assert route_device("10.9.0.5") == "a\x01b"
    assert b"c\\udcffd" in msgspec.msgpack.encode(host_routes())


def test_bridges_of_any_name_keep_passing_iptables() -> None:
    setting = Path("/proc/sys/net/bridge/bridge-nf-call-iptables")
    if not setting.exists():
        pytest.skip("the kernel has no bridge netfilter")
    setting.write_text("1")
    for name in ("a\udcfe", "a\udcff"):
        run("ip", "link", "add", name, "type", "bridge")
    with RouteSocket() as route, LinkChanges() as changes:
        assert spare_overlay_bridges(changes, bridge_links(route).values())
        assert ["iptables" in bridge.nf_call for bridge in bridge_links(route).values()] == [True, True]


def test_another_programs_ifb_device_of_any_name_is_not_taken_for_ours() -> None:
    run("ip", "link", "add", "i\udcff", "type", "ifb")
    run("ip", "link", "set", "i\udcff", "alias", "B\udcfcro")
    with open_shaper() as shaper:
        assert parse_alias(shaper.ifbs()["i\\xff"].alias) is None


def test_a_mount_at_any_path_is_listed(tmp_path: Path) -> None:
    point = tmp_path / "a\rb - vfat c\nd\\\udcff"
    point.mkdir()
    script = """
import os, subprocess, sys
from pyswarm.agent.volumes.backups.incremental.tree import devices_without_change_times
from pyswarm.common.system.mount_table import read_mounts
subprocess.run(["mount", "-t", "tmpfs", sys.argv[1], sys.argv[1]], check=True)
assert os.stat(sys.argv[1]).st_dev in devices_without_change_times()
print(*(os.fsencode(mount.source).hex() for mount in read_mounts() if mount.point == sys.argv[1]))
"""
    assert run("unshare", "--mount", sys.executable, "-c", script, str(point)).strip() == os.fsencode(point).hex()
