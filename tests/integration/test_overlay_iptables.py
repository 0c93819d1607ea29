"""The engine's chains while the engine and firewalls change them at the same time."""

import os
import signal
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from support.env import require_binary, require_root, wait_until
from support.mesh_net import ask_often
from support.mesh_world import HOSTS, OFTEN, World
from support.overlay_net import Space, run

from pyswarm.overlay.firewall import iptables
from pyswarm.overlay.linux.netns import entered

pytestmark = pytest.mark.integration_netns
OTHERS = ["-A FORWARD -i br1 -j ACCEPT", "-A FORWARD -o br1 -j DROP", "-A FORWARD -o br2 -j ACCEPT"]
JUMP = "-A FORWARD -j DOCKER-USER"
BESIDE = [f"-A FORWARD {rule}" for rule in iptables.RULES]
OURS = [*(f"-A DOCKER-USER {rule}" for rule in iptables.RULES), "-A DOCKER-USER -j RETURN"]


@pytest.fixture
def space() -> Iterator[Space]:
    require_root()
    require_binary("ip", "nsenter", "iptables")
    made = Space(f"pswipt{os.getpid()}")
    yield made
    run("ip", "netns", "del", made.name)


def rules(space: Space, chain: str) -> list[str]:
    return space.sh("iptables", "-S", chain).splitlines()[1:]


def between(monkeypatch: pytest.MonkeyPatch, chain: str, *commands: str) -> None:
    """Runs these commands right after ``chain`` was read for the first time."""
    real: Callable[..., Any] = iptables._run
    waiting = list(commands)

    def seen(program: str, *arguments: str, **how: str) -> Any:
        done = real(program, *arguments, **how)
        if arguments == ("-S", chain):
            while waiting:
                assert not real("iptables", *waiting.pop(0).split()).returncode
        return done

    monkeypatch.setattr(iptables, "_run", seen)


def keep(space: Space) -> tuple[int, bool]:
    with entered(f"/run/netns/{space.name}"):
        return iptables.keep_user_chain(True)


def test_the_chain_is_correct_if_engine_and_overlay_move_the_jump_at_the_same_time(
    space: Space, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The engine does so whenever a network is made; its other rules, and the owner's, have to stay."""
    space.sh("iptables", "-N", "DOCKER-USER")
    for rule in (*OTHERS[:2], JUMP, OTHERS[2], "-A DOCKER-USER -j RETURN"):
        space.sh("iptables", *rule.split())
    between(monkeypatch, "FORWARD", "-D FORWARD -j DOCKER-USER", "-I FORWARD -j DOCKER-USER")
    keep(space)
    assert rules(space, "FORWARD") == [JUMP, *BESIDE, *OTHERS]
    assert rules(space, "DOCKER-USER") == OURS
    assert keep(space) == (0, False)


def test_the_chain_is_correct_if_a_firewall_and_the_overlay_make_it_at_the_same_time(
    space: Space, monkeypatch: pytest.MonkeyPatch
) -> None:
    between(monkeypatch, "DOCKER-USER", "-N DOCKER-USER", "-A DOCKER-USER -j RETURN", JUMP)
    assert keep(space)[1], "what was missing at first is damage"
    assert rules(space, "FORWARD") == [JUMP, *BESIDE]
    assert rules(space, "DOCKER-USER") == OURS


def test_no_return_hides_a_rule_that_the_owner_appends_to_the_restored_chain(space: Space) -> None:
    appended = "-A DOCKER-USER -s 192.0.2.66/32 -j DROP"
    keep(space)
    space.sh("iptables", *appended.split())
    assert keep(space) == (0, False)
    assert rules(space, "DOCKER-USER") == [*OURS[:-1], appended]


def test_the_chain_is_correct_if_its_owner_flushes_it_during_a_repair(
    space: Space, monkeypatch: pytest.MonkeyPatch
) -> None:
    keep(space)
    space.sh("iptables", "-D", *OURS[0].split()[1:])
    between(monkeypatch, "DOCKER-USER", "-F DOCKER-USER", "-A DOCKER-USER -s 192.0.2.66/32 -j DROP")
    keep(space)
    assert sorted(rules(space, "DOCKER-USER")) == sorted(["-A DOCKER-USER -s 192.0.2.66/32 -j DROP", *OURS[:-1]])


def test_published_ports_work_while_the_engines_jump_is_missing(world: World) -> None:
    """The overlay would put the jump back at once, so its processes are stopped meanwhile."""
    jump = ("FORWARD", "-j", "DOCKER-USER")
    for host in world.net.hosts:  # the test before may have removed everything
        wait_until(lambda host=host: rules(host, "FORWARD")[:4] == [JUMP, *BESIDE], 40, "the rules are there")  # type: ignore[misc]
    for host in world.net.hosts:
        host.signal(signal.SIGSTOP)
    try:
        for host in world.net.hosts:
            host.sh("iptables", "-D", *jump)
        for addr in HOSTS:
            # If the jump were needed, nothing would get through. One packet that a busy machine loses is sent
            # again after a second.
            answers = ask_often(world.net.switch, addr, 8080, OFTEN, timeout_s=1.5)
            assert {server for server, _ in answers} == {"a", "b"}, addr
    finally:
        for host in world.net.hosts:
            host.sh("iptables", "-I", *jump)
            host.signal(signal.SIGCONT)
