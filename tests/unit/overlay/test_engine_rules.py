"""Which of a host's iptables rules are the engine's, which count as missing, and how they are put back."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from pyswarm.overlay.enginerules import plan, rebuild
from pyswarm.overlay.enginerules.plan import EngineContainer, EngineHost, EnginePort, Rules
from pyswarm.overlay.firewall.iptables import restore_rules, saved_rules
from pyswarm.overlay.linux.dockerd import engine_process, makes_rules

#: The rules of engine 20.10, with some of the host's owner (for 192.0.2.0/24) among them.
V20 = """
*filter
:FORWARD DROP [0:0]
:DOCKER - [0:0]
:DOCKER-ISOLATION-STAGE-1 - [0:0]
:DOCKER-ISOLATION-STAGE-2 - [0:0]
:DOCKER-USER - [0:0]
-A FORWARD -j DOCKER-USER
-A FORWARD -s 192.0.2.1/32 -j DROP
-A FORWARD -j DOCKER-ISOLATION-STAGE-1
-A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A FORWARD -o docker0 -j DOCKER
-A FORWARD -i docker0 ! -o docker0 -j ACCEPT
-A FORWARD -i docker0 -o docker0 -j ACCEPT
-A FORWARD -i virbr0 -o virbr0 -j ACCEPT
-A FORWARD -j REJECT --reject-with icmp-port-unreachable
-A DOCKER -d 172.17.0.2/32 ! -i docker0 -o docker0 -p tcp -m tcp --dport 80 -j ACCEPT
-A DOCKER-ISOLATION-STAGE-1 ! -s 10.0.1.0/24 -o pswb4097 -j DROP
-A DOCKER-ISOLATION-STAGE-1 ! -d 10.0.1.0/24 -i pswb4097 -j DROP
-A DOCKER-ISOLATION-STAGE-1 -i docker0 ! -o docker0 -j DOCKER-ISOLATION-STAGE-2
-A DOCKER-ISOLATION-STAGE-1 -j RETURN
-A DOCKER-ISOLATION-STAGE-2 -o docker0 -j DROP
-A DOCKER-ISOLATION-STAGE-2 -j RETURN
-A DOCKER-USER -s 192.0.2.2/32 -j DROP
-A DOCKER-USER -j RETURN
COMMIT
*nat
:PREROUTING ACCEPT [0:0]
:OUTPUT ACCEPT [0:0]
:POSTROUTING ACCEPT [0:0]
:DOCKER - [0:0]
-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
-A OUTPUT ! -d 127.0.0.0/8 -m addrtype --dst-type LOCAL -j DOCKER
-A POSTROUTING -s 172.17.0.0/16 -d 192.0.2.0/24 -j ACCEPT
-A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE
-A POSTROUTING -s 172.17.0.2/32 -d 172.17.0.2/32 -p tcp -m tcp --dport 80 -j MASQUERADE
-A DOCKER -i docker0 -j RETURN
-A DOCKER ! -i docker0 -p tcp -m tcp --dport 9090 -j DNAT --to-destination 172.17.0.2:80
COMMIT
"""
#: The same for engine 28.5.
V28 = """
*raw
:PREROUTING ACCEPT [0:0]
-A PREROUTING -d 172.17.0.2/32 ! -i docker0 -j DROP
-A PREROUTING -d 127.0.0.1/32 ! -i lo -p tcp -m tcp --dport 9090 -j DROP
COMMIT
*filter
:FORWARD DROP [0:0]
:DOCKER - [0:0]
:DOCKER-BRIDGE - [0:0]
:DOCKER-CT - [0:0]
:DOCKER-FORWARD - [0:0]
:DOCKER-ISOLATION-STAGE-1 - [0:0]
:DOCKER-ISOLATION-STAGE-2 - [0:0]
:DOCKER-USER - [0:0]
-A FORWARD -j DOCKER-USER
-A FORWARD -j DOCKER-FORWARD
-A DOCKER -d 172.17.0.2/32 ! -i docker0 -o docker0 -p tcp -m tcp --dport 80 -j ACCEPT
-A DOCKER ! -i docker0 -o docker0 -j DROP
-A DOCKER-BRIDGE -o docker0 -j DOCKER
-A DOCKER-CT -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A DOCKER-FORWARD -j DOCKER-CT
-A DOCKER-FORWARD -j DOCKER-ISOLATION-STAGE-1
-A DOCKER-FORWARD -j DOCKER-BRIDGE
-A DOCKER-FORWARD -i docker0 -j ACCEPT
-A DOCKER-ISOLATION-STAGE-1 -i docker0 ! -o docker0 -j DOCKER-ISOLATION-STAGE-2
-A DOCKER-ISOLATION-STAGE-2 -o docker0 -j DROP
COMMIT
*nat
:PREROUTING ACCEPT [0:0]
:OUTPUT ACCEPT [0:0]
:POSTROUTING ACCEPT [0:0]
:DOCKER - [0:0]
-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
-A OUTPUT ! -d 127.0.0.0/8 -m addrtype --dst-type LOCAL -j DOCKER
-A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE
-A DOCKER -i docker0 -j RETURN
-A DOCKER -d 127.0.0.1/32 ! -i docker0 -p tcp -m tcp --dport 9090 -j DNAT --to-destination 172.17.0.2:80
COMMIT
"""
DEVICES = {"lo": {"127.0.0.0/8"}, "docker0": {"172.17.0.0/16"}, "pswb4097": {"10.0.1.0/24"}}
WEB = EngineContainer(frozenset({"172.17.0.2"}), frozenset({EnginePort("tcp", 80, 9090)}))
AROUND = EngineHost(DEVICES, [WEB])
OWNERS = ("192.0.2.", "virbr0", "REJECT")


def after(seen: Rules, commands: str) -> dict[str, dict[str, list[str]]]:
    """Returns the host's rules after these commands."""
    rules = {table: {name: list(kept) for name, kept in chains.items()} for table, chains in seen.items()}
    chains: dict[str, list[str]] = {}
    for line in commands.splitlines():
        verb, _, rest = line.partition(" ")
        name, _, rest = rest.partition(" ")
        if line.startswith("*"):
            chains = rules.setdefault(line[1:], {})
        elif verb == "-N":
            assert name not in chains, "it is refused then"
            chains[name] = []
        elif verb == "-I":
            place, _, rule = rest.partition(" ")
            assert all(target in chains for target in rule.split() if target.startswith("DOCKER"))
            chains.setdefault(name, []).insert(int(place) - 1, rule)
        elif verb == "-D":
            chains[name].remove(rest)
    return rules


def swept(rules: Rules, *, chains_too: bool = True, tables: tuple[str, ...] = ("filter", "nat", "raw")) -> Rules:
    """Returns the rules after ``iptables -F``, and ``-X`` with ``chains_too``, in these tables."""
    return {
        table: {name: () for name in chains if not (chains_too and name.startswith("DOCKER"))}
        if table in tables
        else chains
        for table, chains in rules.items()
    }


def without_owners(rules: Rules) -> dict[str, dict[str, list[str]]]:
    return {
        table: {name: [r for r in kept if not any(o in r for o in OWNERS)] for name, kept in chains.items()}
        for table, chains in rules.items()
    }


@pytest.mark.parametrize("saved", [V20, V28])
@pytest.mark.parametrize("tables", [("filter",), ("nat",), ("filter", "nat", "raw")])
def test_after_a_flush_the_engines_rules_return_but_not_the_owners(saved: str, tables: tuple[str, ...]) -> None:
    known = plan.parse(saved)
    for seen in (swept(known, tables=tables), {t: c for t, c in known.items() if t not in tables}):
        missing = plan.lost(known, seen, AROUND)
        assert plan.is_damage(missing, known, seen, AROUND)
        done = after(seen, plan.restoration(missing, known, seen))
        assert without_owners(done) == without_owners(known)
        assert not any(owner in str(done.get(table)) for table in tables for owner in OWNERS)
        assert not plan.lost(known, done)


def test_the_engines_rules_are_restored_in_the_right_order_among_the_owners() -> None:
    """An exemption from the engine's rule, for example, only works before that rule."""
    known = plan.parse(V20)
    seen = {**swept(known)}
    kept = [rule for rule in known["filter"]["FORWARD"] if any(owner in rule for owner in OWNERS)]
    seen["filter"] = {**seen["filter"], "FORWARD": kept}
    seen["nat"] = {**seen["nat"], "POSTROUTING": known["nat"]["POSTROUTING"][:1]}
    done = after(seen, plan.restoration(plan.lost(known, seen), known, seen))
    assert done["filter"]["FORWARD"] == known["filter"]["FORWARD"]
    assert done["nat"]["POSTROUTING"] == known["nat"]["POSTROUTING"]


@pytest.mark.parametrize(
    ("host", "left_out"),
    [
        (EngineHost(DEVICES, []), "172.17.0.2"),  # the container has ended
        (EngineHost(DEVICES, [EngineContainer(frozenset({"172.17.0.3"}), WEB.ports)]), "172.17.0.2"),  # or moved
        (EngineHost(DEVICES, [EngineContainer(WEB.addrs, frozenset({EnginePort("tcp", 80, 9091)}))]), "9090"),
        (EngineHost({k: v for k, v in DEVICES.items() if k != "pswb4097"}, [WEB]), "pswb4097"),
        (
            EngineHost({**DEVICES, "pswb4097": {"10.0.9.0/24"}}, [WEB]),
            "10.0.1.0/24",
        ),  # recreated with another subnet
    ],
)
def test_rules_of_removed_containers_and_networks_stay_removed(host: EngineHost, left_out: str) -> None:
    for saved in (V20, V28):
        known, seen = plan.parse(saved), swept(plan.parse(saved))
        missing = plan.lost(known, seen, host)
        assert left_out not in str(missing)
        assert "docker0 ! -o docker0" in str(missing)


def test_rules_removed_by_the_engine_or_the_owner_are_not_damage() -> None:
    known = plan.parse(V20)

    def is_damage(*gone: str, host: EngineHost | None = None) -> bool:
        seen = {
            table: {name: [r for r in kept if not any(g in r for g in gone)] for name, kept in chains.items()}
            for table, chains in known.items()
        }
        missing = plan.lost(known, seen, host)
        return plan.is_damage(missing, known, seen, host)

    assert not is_damage("172.17.0.2"), "a container has ended"
    assert not is_damage("-s 172.17.0.0/16 ! -o docker0"), "the owner wants containers' own addresses outside"
    assert not is_damage("192.0.2."), "the owner's own"
    assert not is_damage("pswb4097", host=EngineHost({"lo": (), "docker0": DEVICES["docker0"]}, [WEB]))
    assert is_damage("pswb4097", host=AROUND), "the network is still there"
    assert is_damage("PREROUTING", "-m addrtype --dst-type LOCAL")


def test_a_second_jump_to_the_owners_chain_is_not_missed() -> None:
    """There are two for a moment when the engine renews its jump and the overlay has just done the same."""
    jump = "-A FORWARD -j DOCKER-USER\n"
    known, seen = plan.parse(V20.replace(jump, jump * 2)), plan.parse(V20)
    assert plan.lost(known, seen) == {}
    assert plan.lost(known, plan.parse(V20.replace(jump, ""))) == {"filter": {"FORWARD": ("-j DOCKER-USER",)}}


def test_restored_rules_of_an_ended_container_are_removed() -> None:
    known, seen = plan.parse(V20), swept(plan.parse(V20))
    missing = plan.lost(known, seen, AROUND)
    done = after(seen, plan.restoration(missing, known, seen))
    assert plan.removal(missing, done, AROUND) == ""
    left = after(done, plan.removal(missing, done, EngineHost(DEVICES, [])))
    assert "172.17.0.2" not in str(left)
    assert left == after(seen, plan.restoration(plan.lost(known, seen, EngineHost(DEVICES, [])), known, seen))


@pytest.mark.parametrize("saved", [V20, V28])
def test_a_port_without_rules_gets_those_that_the_engine_writes(saved: str) -> None:
    known = plan.parse(saved)
    assert rebuild.port_rules(known, AROUND) == {}
    seen = after(known, plan.removal(known, known, EngineHost(DEVICES, [])))
    assert "172.17.0.2" not in str(seen)
    addr = "127.0.0.1" if saved is V28 else ""
    on_cluster = frozenset({"10.0.1.9", "172.17.0.2"})
    host = EngineHost(DEVICES, [EngineContainer(on_cluster, frozenset({EnginePort("tcp", 80, 9090, addr)}))])
    ports = rebuild.port_rules(seen, host)
    done = after(seen, plan.restoration(ports, rebuild.with_ports(seen, ports), seen))
    assert done["nat"]["DOCKER"] == list(known["nat"]["DOCKER"])
    assert done["filter"]["DOCKER"] == list(known["filter"]["DOCKER"])
    assert rebuild.port_rules(done, host) == {}


@pytest.mark.parametrize(("version", "saved"), [("20.10.24+dfsg1", V20), ("28.5.2", V28)])
def test_the_basic_rules_equal_those_of_an_engine_without_networks(version: str, saved: str) -> None:
    known = plan.parse(saved)
    assert rebuild.missing_essentials(version, known, bridged=True) == {}
    missing = rebuild.missing_essentials(version, {}, bridged=False)
    done = after({}, plan.restoration(missing, missing, {}))
    for table in ("filter", "nat"):
        for name, rules in known[table].items():
            own = [r for r in rules if "docker0" not in r and "pswb" not in r and "/32" not in r]
            assert done[table].get(name, []) == [r for r in own if not any(o in r for o in OWNERS)], name
    flushed = swept(known, chains_too=False)
    assert rebuild.missing_essentials(version, flushed, bridged=True)
    assert rebuild.missing_essentials(version, flushed, bridged=False) == {}, "it has made no bridge yet"


def test_the_basic_rules_of_an_engine_without_userland_proxy_are_recognized() -> None:
    unproxied = plan.parse(V20.replace("-A OUTPUT ! -d 127.0.0.0/8 ", "-A OUTPUT "))
    assert rebuild.missing_essentials("20.10.24", unproxied, bridged=True) == {}


@pytest.mark.parametrize(
    ("arguments", "configuration", "allowed"),
    [
        ([], {}, True),
        (["--iptables", "-H", "fd://"], {"iptables": True}, True),
        (["--iptables=false"], {}, False),
        ([], {"iptables": False}, False),
        ([], {"firewall-backend": "nftables"}, False),
        (["--firewall-backend=iptables"], {}, True),
        (["--firewall-backend=nftables"], {}, False),
        (["--firewall-backend", "nftables", "-H", "fd://"], {}, False),
        (["--firewall-backend=nftables", "--firewall-backend", "iptables"], {}, True),
        (["--iptables=false", "--firewall-backend", "iptables"], {}, False),
    ],
)
def test_an_engine_may_be_told_to_make_no_rules(
    arguments: list[str], configuration: dict[str, object], allowed: bool
) -> None:
    assert makes_rules(arguments, configuration) == allowed


def test_chains_of_the_owner_may_have_similar_names() -> None:
    own = "-A DOCKER-ALLOW -s 192.0.2.9/32 -j ACCEPT"
    jump = "-A FORWARD -j DOCKER-ALLOW"
    known = plan.parse(V20.replace("COMMIT", f":DOCKER-ALLOW - [0:0]\n{own}\n{jump}\nCOMMIT", 1))
    without = plan.parse(V20)
    assert plan.lost(known, without, AROUND) == {}
    assert "DOCKER-ALLOW" not in plan.restoration(plan.lost(known, swept(without), AROUND), known, swept(without))


def test_what_was_put_back_twice_is_remembered_once() -> None:
    first = {"nat": {"DOCKER": ("a", "b")}, "filter": {"FORWARD": ("c",)}}
    second = {"nat": {"DOCKER": ("b", "d"), "POSTROUTING": ("e",)}}
    both = {"nat": {"DOCKER": ("a", "b", "d"), "POSTROUTING": ("e",)}, "filter": {"FORWARD": ("c",)}}
    assert plan.united(first, second) == both


def test_processes_may_have_names_that_are_no_text(tmp_path: Path) -> None:
    program = tmp_path / "приложение"  # the kernel cuts its name amid a character
    shutil.copy("/bin/cat", program)
    with subprocess.Popen([program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.write(b"runs\n")
        process.stdin.flush()
        assert process.stdout.readline() == b"runs\n"
        found = engine_process()
        process.stdin.close()
    assert found is None or os.path.exists(f"/proc/{found.pid}")


def test_comments_of_rules_may_have_any_bytes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    rule = b'-A INPUT -m comment --comment "B\xfcro" -j ACCEPT\n'
    (tmp_path / "rules").write_bytes(rule)
    for name, does in (("iptables-save", "cat rules"), ("iptables-restore", "cat >restored")):
        (tmp_path / name).write_text(f"#!/bin/sh\ncd {tmp_path} && {does}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    restore_rules(saved_rules())
    assert (tmp_path / "restored").read_bytes() == rule
