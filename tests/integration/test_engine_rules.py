"""The iptables rules of a real engine while its host's firewall is reloaded."""

import re
import sys
from collections.abc import AsyncIterator, Callable
from typing import TypeVar

import pytest
from support.dockerd import IMAGE, Dockerd
from support.engine_rules import without_final_return
from support.managers import eventually

from pyswarm.agent.engine import DockerEngine
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import Finding
from pyswarm.overlay.enginerules import closing, service
from pyswarm.overlay.enginerules.service import AskEngine, EngineRules, EngineView
from pyswarm.overlay.linux.dockerd import EngineProcess
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.loops.kernelthread import KernelThread

pytestmark = pytest.mark.integration_docker
T = TypeVar("T")
SERVER = (IMAGE, "httpd", "-f", "-p", "80")


class HostThread(KernelThread):
    """Runs iptables and nft on the engine's host."""

    def __init__(self, dockerd: Dockerd) -> None:
        super().__init__("host")
        self._netns = f"/run/netns/{dockerd.netns}"

    async def run(self, work: Callable[[], T]) -> T:
        def inside() -> T:
            with entered(self._netns):
                return work()

        return await super().run(inside)


class RulesRig(EngineRules):
    """As in the daemon of the engine's host, but it compares the rules only when the test says so."""

    def __init__(self, dockerd: Dockerd, ask: AskEngine) -> None:
        self.repaired: list[Finding] = []
        thread = HostThread(dockerd)
        super().__init__(clock=SystemClock(), thread=thread, ask=ask, on_repaired=self.repaired.extend)
        thread.start()


@pytest.fixture
async def reconciler(dockerd: Dockerd, engine: DockerEngine) -> AsyncIterator[RulesRig]:
    made = RulesRig(dockerd, engine.firewall_view)
    yield made
    await made.stop()


def rules(dockerd: Dockerd) -> list[str]:
    """The host's rules in order, without the policies and the end of DOCKER-USER, which are its owner's, and
    without the chain that stands in for the FORWARD policy.
    """
    saved = without_final_return(dockerd.sh("iptables-save")).splitlines()
    return [re.sub(r" \S+ \[.*", "", line) for line in saved if line[0] != "#" and closing.CHAIN not in line]


SWEEPS = (
    "nft flush ruleset",
    "for table in filter nat raw; do iptables -t $table -F; iptables -t $table -X; done",
    "iptables -F; iptables -t nat -F",
)


@pytest.mark.long
async def test_the_engines_iptables_rules_are_restored_after_each_kind_of_flush(
    dockerd: Dockerd, reconciler: RulesRig
) -> None:
    dockerd.docker("run", "-d", "-p", "9090:80", *SERVER)
    dockerd.sh("sh", "-ec", "iptables -t raw -F; iptables -t nat -L")  # so that all tables are there
    dockerd.docker("network", "create", "first")  # this makes the engine put its jumps into their order
    dockerd.docker("network", "rm", "first")
    held, broken = await reconciler.check()
    assert (held > 10, broken) == (True, [])
    before = rules(dockerd)
    for number, sweep in enumerate(SWEEPS):
        reconciler.repaired.clear()
        dockerd.sh("sh", "-ec", sweep)
        assert (await reconciler.check())[1] == [], sweep
        assert {line for line in before if line[0] == "-"} == {line for line in rules(dockerd) if line[0] == "-"}
        assert reconciler.repaired
        dockerd.docker("network", "create", f"net{number}")
        dockerd.docker("run", "--rm", "--network", f"net{number}", "-p", "9091:80", IMAGE, "true")
        dockerd.docker("network", "rm", f"net{number}")
        await reconciler.check()
    assert [line for line in rules(dockerd) if line[0] == "-"] == [line for line in before if line[0] == "-"]


async def test_the_engines_bridges_are_closed_before_its_rules_are_restored_and_outlast_its_restart(
    dockerd: Dockerd, reconciler: RulesRig
) -> None:
    dockerd.sh("iptables", "-P", "FORWARD", "DROP")
    await reconciler.check()
    dockerd.sh("nft", "flush", "ruleset")
    assert not await reconciler.reconcile()
    assert "-o docker0 -j DROP" in dockerd.sh("iptables", "-S", closing.CHAIN)
    await reconciler.check()
    dockerd.kill()
    dockerd.start()
    network_id = dockerd.docker("network", "create", "later")
    await reconciler.check()
    assert f"-o br-{network_id[:12]} -j DROP" in dockerd.sh("iptables", "-S", closing.CHAIN)
    assert dockerd.sh("iptables", "-S", "FORWARD").endswith(closing.JUMP)


async def test_the_bridges_are_closed_over_ipv6_until_the_engine_gives_up_ip6tables(
    dockerd: Dockerd, reconciler: RulesRig, monkeypatch: pytest.MonkeyPatch
) -> None:
    process = EngineProcess(pid=1, started="1", iptables=True, ip6tables=True)
    monkeypatch.setattr(service, "engine_process", lambda _known: process)
    of_engine_27 = "ip6tables -P FORWARD DROP; ip6tables -N DOCKER; ip6tables -A FORWARD -o br-six -j DOCKER"
    dockerd.sh("sh", "-ec", of_engine_27)
    await reconciler.reconcile()
    dockerd.sh("nft", "delete", "table", "ip6", "filter")
    await reconciler.reconcile()
    assert "-o br-six -j DROP" in dockerd.sh("ip6tables", "-S", closing.CHAIN)
    process = EngineProcess(pid=2, started="2", iptables=True, ip6tables=False)
    await reconciler.reconcile()
    assert closing.CHAIN not in dockerd.sh("ip6tables-save")


async def test_a_port_works_if_its_container_started_just_before_the_rules_were_flushed(
    dockerd: Dockerd, reconciler: RulesRig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "REVIEW_S", 0.0)
    await reconciler.check()
    before = set(rules(dockerd))
    seen_by_nobody = dockerd.docker("run", "-d", "-p", "9090:80", *SERVER)
    to_port = {rule for rule in set(rules(dockerd)) - before if "DNAT" in rule or "DOCKER -d" in rule}
    assert len(to_port) == 2
    dockerd.sh("nft", "flush", "ruleset")

    async def is_led() -> bool:
        await reconciler.check()
        return to_port <= set(rules(dockerd))

    await eventually(is_led, "there is a way to its port")
    dockerd.docker("rm", "-f", seen_by_nobody)
    assert not to_port & set(rules(dockerd)), "the engine removes them as its own"


async def test_a_container_that_starts_while_the_rules_are_compared_gets_its_own_once(
    dockerd: Dockerd, engine: DockerEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The engine removes them once, so a second one would stay for good."""
    monkeypatch.setattr(service, "REVIEW_S", 0.0)
    started: list[str] = []
    starts = False

    async def ask() -> EngineView:
        if starts and not started:
            started.append(dockerd.docker("run", "-d", "-p", "9090:80", *SERVER))
        return await engine.firewall_view()

    reconciler = RulesRig(dockerd, ask)
    try:
        await reconciler.check()
        before = sorted(rules(dockerd))
        dockerd.sh("nft", "flush", "ruleset")
        await reconciler.check()
        starts = True
        await reconciler.reconcile()
        await eventually(reconciler.reconcile, "nothing is left to correct")
        dockerd.docker("rm", "-f", *started)
        assert sorted(rules(dockerd)) == before
    finally:
        await reconciler.stop()


_SENDER = """
import socket, sys
s = socket.socket(type=socket.SOCK_DGRAM); s.bind(("", 4444)); s.sendto(b"x", (sys.argv[1], 9053))
"""


async def test_a_udp_client_reaches_a_port_that_was_published_after_its_first_packet(
    dockerd: Dockerd, reconciler: RulesRig
) -> None:
    """The kernel would treat later packets like the first."""
    addr = dockerd.sh("hostname", "-I").split()[0]

    def led() -> str:
        dockerd.sh(sys.executable, "-c", _SENDER, addr)
        known = dockerd.sh("cat", "/proc/net/nf_conntrack").splitlines()
        (flow,) = [line for line in known if "sport=4444 dport=9053" in line]
        return re.findall(r"src=(\S+)", flow)[1]

    await reconciler.check()
    assert led() == addr
    container = dockerd.docker("run", "-d", "-p", "9053:53/udp", *SERVER)
    await reconciler.check()
    there = "{{.NetworkSettings.IPAddress}}"
    assert led() == dockerd.docker("inspect", "--format", there, container)


async def test_a_daemon_started_after_a_flush_makes_the_basic_rules_and_names_the_remedy(
    dockerd: Dockerd, reconciler: RulesRig
) -> None:
    dockerd.sh("nft", "flush", "ruleset")
    _, (finding,) = await reconciler.check()
    assert "restart the engine" in finding.text
    dockerd.docker("network", "create", "late")
    dockerd.docker("run", "--rm", "--network", "late", "-p", "9091:80", IMAGE, "true")
    dockerd.kill()
    dockerd.start()
    assert (await reconciler.check())[1] == []


async def test_no_iptables_rules_are_made_for_an_engine_that_uses_none(
    dockerd: Dockerd, reconciler: RulesRig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyswarm.overlay.linux.dockerd.makes_rules", lambda _arguments, _configuration: False)
    dockerd.sh("nft", "flush", "ruleset")
    try:
        assert await reconciler.check() == (0, [])
        assert rules(dockerd) == []
    finally:
        dockerd.kill()
        dockerd.start()
