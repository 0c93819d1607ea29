"""The leader's management of etcd: checks its health, asks ``plan.next_step`` what to do, and does it."""

import asyncio
import dataclasses
from collections.abc import Awaitable, Callable, Iterable, Mapping

from prometheus_client import CollectorRegistry, Counter, Gauge

from pyswarm.common.runtime.clock import Clock, SystemClock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.metric_labels import PublicLabel
from pyswarm.overlay.etcd.admin import EtcdAdmin, ListedMember
from pyswarm.overlay.etcd.channel import EtcdTLS, Identity
from pyswarm.overlay.etcd.client import EtcdClient
from pyswarm.overlay.etcd.codec import PREFIX, KeyLayout
from pyswarm.overlay.etcd.errors import EtcdError, EtcdUnavailable
from pyswarm.overlay.etcd.plan import (
    AddLearner,
    Bootstrap,
    EtcdAssignment,
    EtcdHealth,
    EtcdHosts,
    EtcdMember,
    EtcdPlan,
    EtcdStep,
    EtcdTimeouts,
    MemberHealth,
    Promote,
    Remove,
    Secure,
    Settled,
    StorePlan,
    Wait,
    assignment_for,
    decode_plan,
    encode_plan,
    next_step,
)
from pyswarm.overlay.etcd.server import QUOTA_BYTES, release_of
from pyswarm.overlay.etcd.users import UserDirectory

__all__ = [
    "EtcdAssignment",
    "EtcdController",
    "EtcdHosts",
    "EtcdPlan",
    "assignment_for",
    "decode_plan",
    "encode_plan",
]
log = get_logger("etcd")
_STEPS_PER_TICK = 8
_STATUS_TIMEOUT_S = 1.5


class ControllerMetrics:
    """The Prometheus metrics of etcd's quorum and membership. Only the leader exports them."""

    def __init__(self, collectors: CollectorRegistry) -> None:
        self.reachable = Gauge("pyswarm_etcd_reachable", "1 while etcd has a quorum", registry=collectors)
        self.members = Gauge("pyswarm_etcd_members", "Members that vote", registry=collectors)
        self.etcd_generation = Gauge("pyswarm_etcd_generation", "Times etcd was bootstrapped", registry=collectors)
        self.steps = Counter(
            "pyswarm_etcd_steps", "Changes made to etcd's membership", [PublicLabel("step")], registry=collectors
        )


class MemberDowntimes:
    """Tracks for how long each etcd member has been unhealthy.

    Members are told apart by their IDs. So a node that is added again, even at the same address, gets the full
    time to start.
    """

    def __init__(self) -> None:
        self._since_s: dict[int, float] = {}  # by member id

    def of(self, member: ListedMember, now_s: float, *, healthy: bool) -> float:
        """Records a member's health, and returns for how many seconds it has been unhealthy; 0 if it is
        ``healthy``.
        """
        if healthy:
            self._since_s.pop(member.member_id, None)
            return 0.0
        return now_s - self._since_s.setdefault(member.member_id, now_s)


class EtcdController:
    """Keeps the cluster's etcd running on the managers: bootstraps it, sets up its authentication, and adds and
    removes members. It exists only on the leader.

    ``persist`` stores a changed plan, which says which managers run an etcd member. ``client`` is connected to the
    members of the current plan, and the writer of the overlay's state uses it too.
    """

    def __init__(
        self,
        identity: Identity,
        persist: Callable[[EtcdPlan], Awaitable[None]],
        *,
        prefix: str = PREFIX,
        clock: Clock | None = None,
        limits: EtcdTimeouts | None = None,
        collectors: CollectorRegistry | None = None,
    ) -> None:
        self._persist = persist
        self._keys = KeyLayout(prefix)
        self._prefix = prefix
        self._clock: Clock = clock or SystemClock()
        self._limits = limits or EtcdTimeouts()
        self._metrics = ControllerMetrics(collectors or CollectorRegistry())
        self.client = EtcdClient((), EtcdTLS.of_identity(identity), timeout_s=2.0)
        self._admin = EtcdAdmin(self.client)
        self._etcd_generation = -1
        self._users: UserDirectory | None = None
        self._secured = False
        self._refusal = ""
        self._failed_bootstraps = 0
        self._lost_at: float | None = None
        self._downtimes = MemberDowntimes()
        self._failed_at: dict[str, float] = {}  # by node
        #: When each node's member was last found healthy.
        self.healthy_at_s: dict[str, float] = {}

    async def close(self) -> None:
        """Closes the connections."""
        await self.client.close()

    async def set_identity(self, identity: Identity) -> None:
        """Makes the etcd client use this node's renewed certificate from now on."""
        await self.client.set_tls(EtcdTLS.of_identity(identity))

    async def tick(self, plan: EtcdPlan, managers: EtcdHosts, roles: Mapping[str, str]) -> EtcdStep:
        """Checks etcd's health and takes steps that are possible now, such as adding a member. Returns the last
        step, which is Settled if nothing is left to do, and Wait if etcd has refused a step.

        ``plan`` is the stored list of the managers that run an etcd member. ``roles`` has the role, ``manager`` or
        ``worker``, of each etcd user that shall exist; each node is a user, named by its ID. Call it again after a
        second or so, and whenever managers or nodes have changed. An error of the callback ``persist``, which
        stores a changed plan, is passed on.
        """
        step: EtcdStep = Settled()
        for _ in range(_STEPS_PER_TICK):
            await self._adopt(plan)
            health = await self._inspect(plan)
            limits = self._timeouts()
            if self._failed_bootstraps and health.unreachable_for_s >= limits.broken_after_s:
                self._record_failures(plan.members)
            step = next_step(plan, self._with_failures(managers), health, limits)
            try:
                # Users are updated first, as steps may take long, and a node without a user cannot read the data
                # plane's state.
                if health.reachable and not plan.sealed and self._users is not None:
                    await self._users.ensure(roles)
                if isinstance(step, Settled | Wait):
                    return step
                before, plan = plan, await self._take_step(step, plan, roles)
            except EtcdError as exc:
                self._log_refusal(f"{type(step).__name__}: {exc}")
                return Wait(str(exc))
            if isinstance(step, Remove):
                gone = [member for member in before.members if member not in plan.members]
                self._record_failures(
                    member for member in gone if managers.addrs.get(member.node_id) == member.addr
                )
            elif isinstance(step, AddLearner | Bootstrap):
                # The newcomer has its own time to start, even where etcd failed before.
                self._failed_at.pop(plan.members[-1].node_id, None)
            self._metrics.steps.labels(type(step).__name__).inc()
            if isinstance(step, Bootstrap | StorePlan):
                return step  # daemons have to start or restart etcd first
        return step

    def _record_failures(self, members: Iterable[EtcdMember]) -> None:
        """Records that etcd has failed on the nodes of these members, so that other nodes are tried first for a
        bootstrap or a new member.
        """
        self._failed_at.update({member.node_id: self._clock.monotonic() for member in members})

    def _with_failures(self, managers: EtcdHosts) -> EtcdHosts:
        """Returns ``managers`` with the nodes on which this leader has seen etcd fail added to ``failed_for_s``,
        each with the seconds since that failure.
        """
        now_s = self._clock.monotonic()
        failed = {node_id: now_s - at_s for node_id, at_s in self._failed_at.items()}
        return dataclasses.replace(managers, failed_for_s={**failed, **managers.failed_for_s})

    def _timeouts(self) -> EtcdTimeouts:
        """Returns the timeouts of etcd's management. ``broken_after_s``, the time without a quorum after which
        etcd is bootstrapped again, is doubled for each bootstrap since etcd last answered, to at most 16 times its
        value. A slow machine may need more time to start etcd than the usual timeout allows.
        """
        factor = 2 ** min(self._failed_bootstraps, 4)
        return dataclasses.replace(self._limits, broken_after_s=self._limits.broken_after_s * factor)

    def _log_refusal(self, refusal: str) -> None:
        """Logs why etcd refused a change of its members or users, unless the last refusal had the same reason."""
        if refusal != self._refusal:
            log.debug("etcd does not take this step yet", reason=refusal)
        self._refusal = refusal

    async def _adopt(self, plan: EtcdPlan) -> None:
        """Points the etcd client at the members that ``plan`` lists, as another leader may have changed them. If
        etcd was bootstrapped again since the last call, forgets what was known of the former etcd, such as its
        users and its members' downtimes.
        """
        await self.client.set_endpoints(plan.client_endpoints)
        if plan.generation != self._etcd_generation:
            self._etcd_generation = plan.generation
            self._users = UserDirectory(self._admin, self._prefix)
            self._secured = False
            self._lost_at = None
            self._downtimes = MemberDowntimes()
            self._metrics.etcd_generation.set(plan.generation)

    async def _inspect(self, plan: EtcdPlan) -> EtcdHealth:
        """Asks etcd for its quorum and its members, updates the metrics, and returns etcd's health."""
        now = self._clock.monotonic()
        members: tuple[ListedMember, ...] = ()
        try:
            if not plan.members:
                raise EtcdUnavailable("no etcd member is planned")
            await self.client.get(self._keys.fence)
            members = await self._admin.members()
        except EtcdError as exc:
            if self._lost_at is None:
                self._lost_at = now
                if not isinstance(exc, EtcdUnavailable):
                    log.warning("etcd refuses the leader", reason=str(exc))
            self._metrics.reachable.set(0)
            return EtcdHealth(False, unreachable_for_s=now - self._lost_at)
        self._lost_at = None
        self._failed_bootstraps = 0
        seen = await asyncio.gather(*(self._inspect_member(plan, m, now) for m in members))
        healthy = {health.peer_url for health, _ in seen if health.healthy}
        self.healthy_at_s |= {member.node_id: now for member in plan.members if member.peer_url in healthy}
        self._metrics.reachable.set(1)
        self._metrics.members.set(sum(not m.learner for m in members))
        return EtcdHealth(
            True,
            members=tuple(health for health, _ in seen),
            no_space=any(no_space for _, no_space in seen),
            secured=self._secured,
        )

    async def _inspect_member(self, plan: EtcdPlan, member: ListedMember, now: float) -> tuple[MemberHealth, bool]:
        """Returns the health of one member, and whether its disk quota is used up."""
        peer_url = member.peer_urls[0] if member.peer_urls else ""
        healthy, no_space, release = False, False, None
        planned = next((m for m in plan.members if m.peer_url == peer_url), None)
        if planned is not None:
            try:
                status = await self._admin.status(planned.client_endpoint, _STATUS_TIMEOUT_S)
                healthy = status.member_id == member.member_id and status.leader_id != 0
                release = release_of(status.version)
                if any("NOSPACE" in error for error in status.errors):
                    # Any node may raise this alarm in etcd 3.4, so it counts only if the size agrees.
                    no_space = status.db_size_bytes > QUOTA_BYTES // 2
                    if not no_space:
                        log.warning("disarming a stale NOSPACE alarm of etcd", node=planned.node_id)
                        await self._clear_alarm()
            except EtcdError:
                healthy = False
        down_for_s = self._downtimes.of(member, now, healthy=healthy)
        return MemberHealth(member.member_id, peer_url, member.learner, healthy, down_for_s, release), no_space

    async def _clear_alarm(self) -> None:
        try:
            await self._admin.clear_no_space()
        except EtcdError as exc:
            log.warning("the alarm was not cleared", reason=str(exc))

    async def _take_step(self, step: EtcdStep, plan: EtcdPlan, roles: Mapping[str, str]) -> EtcdPlan:
        """Carries out one step of etcd's management, such as adding a member, and returns the plan (the stored
        list of etcd's members) as it is afterwards.

        When a member is added or removed, etcd is changed before the plan is stored. If the leader is lost in
        between, the two lists differ, and the next leader removes the member that only one of them has.
        """
        match step:
            case Bootstrap(new, reason):
                if plan.members:
                    log.warning("bootstrapping etcd again", reason=reason)
                else:
                    log.info("bootstrapping etcd", reason=reason)
                await self._persist(new)
                self._failed_bootstraps += 1
                return new
            case Secure():
                assert self._users is not None  # noqa: S101 - _adopt has made it
                await self._users.secure(roles)
                self._secured = True
            case StorePlan(new, reason):
                log.info("etcd plan changed", reason=reason)
                await self._persist(new)
                return new
            case AddLearner(member, new):
                await self._admin.add_learner(member.peer_url)
                await self._persist(new)
                log.info("etcd member added", node=member.node_id)
                return new
            case Promote(member_id):
                await self._admin.promote(member_id)
            case Remove(member_id, new, reason):
                await self._admin.remove(member_id)
                if new != plan:
                    await self._persist(new)
                log.warning("etcd member removed", reason=reason)
                return new
            case Wait() | Settled():
                pass
        return plan
