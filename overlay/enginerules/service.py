"""Restores the engine's iptables rules after a firewall was reloaded and has removed them.

- The rules are compared whenever the kernel reports a change to them. They are also compared regularly, as the
  kernel reports nothing where iptables uses its legacy backend.
- While nothing is missing, the current rules are remembered.
- Rules are restored only after they have been missing for a moment. By then nobody is changing the rules any more,
  such as the engine itself, which makes them all again when firewalld asks for it.
- An engine that does not answer is left alone, as it makes its rules before it answers.
- A restarted engine may make other rules than before, so its rules are remembered afresh.
- The engine's bridges are closed as soon as a flush is seen (`closed_bridges`), without waiting for a moment.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Generic, TypeVar

import msgspec

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Finding
from pyswarm.overlay.enginerules import plan, rebuild
from pyswarm.overlay.enginerules.closed_bridges import PROGRAMS, ClosedBridges
from pyswarm.overlay.enginerules.plan import EngineContainer, EngineHost, Rules
from pyswarm.overlay.enginerules.saved import readable_rules, remove_copies
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.firewall.iptables import restore_rules
from pyswarm.overlay.linux.address import device_subnets, own_addrs
from pyswarm.overlay.linux.conntrack import delete_flows
from pyswarm.overlay.linux.dockerd import EngineProcess, engine_process
from pyswarm.overlay.loops.kernelthread import KernelThread
from pyswarm.overlay.loops.part import OverlayPart
from pyswarm.overlay.loops.passloop import PassLoop
from pyswarm.overlay.types.findings import FAILED, MISSING
from pyswarm.overlay.types.flows import engine_search
from pyswarm.overlay.types.names import EGRESS_BRIDGES

log = get_logger("overlay")
T = TypeVar("T")

#: The pause between two comparisons. Without it, each container that starts or ends would cause several.
CHECK_PAUSE_S = 0.5
#: How long the same chains, or the same rules, must be missing before they are restored. The engine removes chains
#: only while it starts, when it does not answer. It also removes rules with a network, one by one, which takes a
#: while on a busy host.
CHAINS_SETTLED_S, RULES_SETTLED_S = 0.4, 2.0
#: After so many comparisons, `check` reports what is still missing.
_CHECKS = 10
_RETRY_S = 2.0
_RESTORING = "overlay.engine-rules-repair"
#: After so many failures in a row, a warning is logged.
_FAILURES = 3
#: After this time, the restored rules are compared with the running containers.
REVIEW_S = 5.0
#: If the host has one of these bridges, the engine has made rules for it.
_BRIDGES = frozenset({"docker0", *EGRESS_BRIDGES})
_REMEDY = "restart the engine ('systemctl restart docker'), which recreates them"


class EngineView(msgspec.Struct, frozen=True):
    """What the engine reports about itself: its version, and the running containers."""

    version: str
    containers: Sequence[EngineContainer]


AskEngine = Callable[[], Awaitable[EngineView]]


class DurationTracker(Generic[T]):
    """Measures for how long a repeated observation has had the same value. ``nothing`` is the value before the
    first observation.
    """

    def __init__(self, nothing: T) -> None:
        self._nothing = self._found = nothing
        self._since_s = 0.0

    def for_s(self, found: T, now_s: float) -> float:
        """Records the value that is observed now, and returns for how many seconds it has been unchanged."""
        if found != self._found:
            self._found, self._since_s = found, now_s
        return now_s - self._since_s

    def forget(self) -> None:
        """Resets the last observed value to ``nothing``."""
        self._found = self._nothing


class EngineRules(OverlayPart):
    """Remembers the engine's iptables rules, and restores them when somebody else has removed them on a large
    scale (`plan.is_damage`).

    ``ask`` returns the engine's version and containers, and raises an error if the engine does not answer.
    ``on_repaired`` is called with the findings about what was restored.
    """

    def __init__(
        self,
        *,
        clock: Clock,
        thread: KernelThread,
        ask: AskEngine,
        on_repaired: Callable[[list[Finding]], None],
    ) -> None:
        self._clock = clock
        self._ask = ask
        self._on_repaired = on_repaired
        self._thread = thread
        self._passes = PassLoop("engine-rules", self._pass)
        self._failures = 0  # consecutive failures of a comparison
        self._engine: EngineProcess | None = None
        self._known: Rules | None = None  # all rules of the host, as of when the engine's were complete
        self._missing = DurationTracker[Rules]({})
        self._put_back: Rules = {}  # restored rules that no review has confirmed yet
        self._correction = DurationTracker[plan.Correction](plan.Correction())
        self._udp_ports: frozenset[int] | None = None  # forwarded to containers at the last comparison
        self._review_at_s = 0.0
        self._bridges = [ClosedBridges(program) for program in PROGRAMS]
        #: A message about rules that cannot be restored, with the remedy. It is empty when nothing is wrong.
        self._problem = ""

    async def start(self) -> None:
        """Starts the loop that watches and restores the engine's rules, and schedules the first comparison."""
        self._thread.start()
        self._passes.start()
        self.resync()

    async def stop(self) -> None:
        """Stops the loop. The engine's rules stay as they are."""
        await self._passes.stop()
        self._thread.stop()

    def resync(self) -> None:
        """Schedules a comparison of the host's iptables rules with those that Docker had when they were last
        complete, so that a large loss, such as of a whole chain, is undone.
        """
        self._passes.wake()

    async def _pass(self) -> None:
        try:
            if not await self.reconcile() or self._put_back:
                self._passes.wake()
            self._failures = 0
            FAILURES.succeeded(_RESTORING)
        except PyswarmError as exc:
            # A silent engine is reported elsewhere. A single refusal may mean that somebody else has just made a
            # chain.
            if isinstance(exc, OverlayError):
                self._failures += 1
                FAILURES.note(_RESTORING, exc)
            if self._failures == _FAILURES:
                log.warning("the engine's iptables rules cannot be restored", reason=f"{exc}; {_REMEDY}")
            self._passes.wake()
            await self._clock.sleep(_RETRY_S)
        await self._clock.sleep(CHECK_PAUSE_S)

    async def check(self) -> tuple[int, list[Finding]]:
        """Compares Docker's iptables rules with those remembered from when they were last complete, and undoes a
        large loss, such as of a whole chain, in several attempts if necessary.

        Returns how many of Docker's rules are remembered, and a finding (a fault report) if some cannot be
        restored. Returns 0 and no finding if Docker has to be asked, as before a repair, and does not answer.
        """
        trouble = ""
        for _ in range(_CHECKS):
            try:
                if await self.reconcile():
                    trouble = ""
                    break
            except OverlayError as exc:
                trouble = f"{exc}; {_REMEDY}"
            except PyswarmError:
                return 0, []  # the engine does not answer, which is reported elsewhere
            await self._clock.sleep(CHECK_PAUSE_S)
        else:
            trouble = trouble or f"the engine's rules are removed again and again; {_REMEDY}"
        rule_count = sum(
            len(rules) for chains in plan.engines(self._known or {}).values() for rules in chains.values()
        )
        trouble = trouble or self._problem
        findings = [Finding("rule", FAILED, trouble, repaired=False)] if trouble else []
        for error in filter(None, (bridges.error for bridges in self._bridges)):
            text = f"unpublished ports of containers may be open: {error}"
            findings.append(Finding("rule", FAILED, text, repaired=False))
        return rule_count, findings

    async def reconcile(self) -> bool:
        """Compares Docker's iptables rules once with those remembered from when they were last complete. If a
        large part has been missing for a moment, as after a firewall reload, restores it.

        Returns False if another comparison has to follow soon, and otherwise True. Raises PyswarmError.
        """
        async with self._passes.turn:
            engine = await self._thread.run(lambda: engine_process(self._engine))
            if engine is None:
                await self._thread.run(remove_copies)
            if engine is None or not engine.iptables:
                self._forget(None)
                await self._close_bridges(engine)
                return True
            if engine != self._engine:
                await self._ask()  # once it answers, its rules are made
                self._forget(engine)
                for bridges in self._bridges:
                    bridges.expect_flush()
            seen, known = await self._read(), self._known
            if await self._close_bridges(engine):
                seen = await self._read()
            due = bool(self._put_back) and self._clock.monotonic() >= self._review_at_s
            if known is not None and not due and not _damage(known, seen):
                self._known = seen
                self._missing.forget()
                return True
            view = await self._ask()
            host = EngineHost(await self._thread.run(device_subnets), view.containers)
            if known is not None:
                missing = _damage(known, seen, host)
                if due and not missing:
                    await self._review(seen, host)
                    return False
                return await self._restore_when_settled(known, seen, missing)
            missing = rebuild.missing_essentials(view.version, seen, bridged=not _BRIDGES.isdisjoint(host.devices))
            settled = await self._restore_when_settled(missing, seen, missing)
            if settled and missing:
                self._set_problem(f"the engine's rules were removed before this daemon had seen them; {_REMEDY}")
            return settled

    async def _close_bridges(self, engine: EngineProcess | None) -> bool:
        """Keeps the engine's bridges closed, and returns whether that has changed a rule. That includes a stopped
        engine, as its containers may still run. An engine that has given up iptables or ip6tables gets its bridges
        back there.
        """
        now_s, has_changed = self._clock.monotonic(), False
        for bridges in self._bridges:
            if engine is not None and not (engine.iptables if bridges.program == "iptables" else engine.ip6tables):
                if bridges.has_any:
                    await self._thread.run(bridges.remove)
            elif engine is not None or bridges.has_any:
                has_changed |= await self._thread.run(partial(bridges.keep, now_s))
        return has_changed

    def _forget(self, engine: EngineProcess | None) -> None:
        """Discards the remembered iptables rules and pending repairs, and records ``engine`` as the dockerd
        process whose rules are remembered from now on.
        """
        self._engine, self._known, self._put_back = engine, None, {}
        self._missing.forget()
        self._correction.forget()
        self._set_problem("")

    async def _read(self) -> Rules:
        """Returns the host's iptables rules.

        If they forward a UDP port that was not forwarded at the last call, it also deletes the conntrack entries
        of earlier flows to that port, so that their next packets are forwarded too. If that fails, the next call
        tries again.
        """
        seen = await self._thread.run(readable_rules)
        before, now = self._udp_ports, plan.udp_ports(seen)
        if before is not None and (new_ports := now - before):
            try:
                host_addrs = await self._thread.run(own_addrs)
                await self._thread.run(lambda: delete_flows(engine_search(new_ports, host_addrs)))
            except OverlayError as exc:
                log.warning("UDP senders may not reach a new port", ports=sorted(new_ports), reason=str(exc))
                return seen
        self._udp_ports = now
        return seen

    async def _restore_when_settled(self, known: Rules, seen: Rules, missing: Rules) -> bool:
        """Restores Docker's iptables rules ``missing`` once the same rules have been missing for a moment, so that
        nobody is still changing them. Returns False while it waits for that, or if a large part of the restored
        rules is gone again. Otherwise returns True, and remembers the present rules as complete.
        """
        now_s = self._clock.monotonic()
        settled_s = CHAINS_SETTLED_S if plan.lost_chains(missing, seen) else RULES_SETTLED_S
        if self._missing.for_s(missing, now_s) < settled_s and missing:
            return False
        self._missing.forget()
        if missing:
            await self._thread.run(lambda: restore_rules(plan.restoration(missing, known, seen)))
            self._put_back, self._review_at_s = plan.united(self._put_back, missing), now_s + REVIEW_S
            self._report_restored(missing, seen)
            seen = await self._read()
            if _damage(missing, seen):
                return False
        self._known = seen
        return True

    async def _review(self, seen: Rules, host: EngineHost) -> None:
        """Compares Docker's iptables rules that this daemon has restored with the running containers, and corrects
        them.

        The rules of containers that have ended meanwhile are deleted: Docker had removed them, and will not do so
        again. Containers that have started meanwhile get their rules, which Docker had made, but this daemon never
        saw.

        Rules and containers are not read at the same moment. So a correction is applied only after it has been
        needed for a while. Otherwise a container that is just starting would get its rules twice, and Docker would
        later remove them only once. Reviews are repeated until nothing is left to correct.
        """
        now_s = self._clock.monotonic()
        correction = plan.Correction(plan.removal(self._put_back, seen, host), rebuild.port_rules(seen, host))
        if correction == plan.Correction():
            self._put_back = {}
        elif self._correction.for_s(correction, now_s) < RULES_SETTLED_S:
            return
        else:
            await self._correct(correction, seen)
            self._put_back = plan.united(self._put_back, correction.ports)
            self._review_at_s = now_s + REVIEW_S
        self._correction.forget()

    async def _correct(self, correction: plan.Correction, seen: Rules) -> None:
        if correction.surplus:
            await self._thread.run(lambda: restore_rules(correction.surplus))
        if ports := correction.ports:
            await self._thread.run(
                lambda: restore_rules(plan.restoration(ports, rebuild.with_ports(seen, ports), seen))
            )
            self._report_restored(ports, seen)

    def _report_restored(self, missing: Rules, seen: Rules) -> None:
        """Logs which chains and rules were restored, and passes that to ``on_repaired``."""
        found = []
        for table, chains in missing.items():
            gone, rules = len(plan.lost_chains({table: chains}, seen)), sum(len(kept) for kept in chains.values())
            text = f"the engine's, in iptables' table {table} (chains: {gone}, rules: {rules})"
            found.append(Finding("rule", MISSING, text))
        log.warning("restored the engine's iptables rules, which had been removed", found=[f.text for f in found])
        self._on_repaired(found)

    def _set_problem(self, text: str) -> None:
        """Stores the message that `check` reports about rules that cannot be restored, and logs it if it is new.
        An empty text clears it.
        """
        if text and text != self._problem:
            log.warning("the engine's iptables rules cannot be restored", reason=text)
        self._problem = text


def _damage(known: Rules, seen: Rules, host: EngineHost | None = None) -> Rules:
    """Returns Docker's iptables rules that are in the remembered rules ``known`` but not in the present rules
    ``seen``, if the loss is on a large scale, such as a whole chain (`plan.is_damage`). Otherwise the result is
    empty.
    """
    missing = plan.lost(known, seen, host)
    return missing if plan.is_damage(missing, known, seen, host) else {}
