"""Which managers run an etcd member, and what to do next about it. Pure.

The plan is kept in the cluster's replicated store. Each node that it names receives its part (``assignment_for``),
and its daemon runs etcd accordingly. The leader compares plan, managers and what etcd says, and takes one step at
a time (``next_step``):

    no plan ........................ Bootstrap: one member, sealed (only managers' certificates may connect)
    sealed ......................... Secure: roles, users, authentication on; then Unseal
    a manager without a member ..... AddLearner; once it has caught up, Promote
    its etcd is older than they .... Bootstrap there: members join etcds of their own release and older ones
    a member without a manager ..... Remove
    a member that does not start ... Remove; tried again later, from an empty directory
    no quorum for a while .......... Bootstrap of the next generation: all data is wiped, the leader refills

etcd holds only what the store has too, so giving up a generation loses nothing, and hosts keep their last state
meanwhile. Therefore a broken quorum is never repaired.

A generation is one bootstrap of etcd. Each has its own token, hence its own cluster id, so that members and
watchers of two generations never mistake each other. An incarnation is one attempt of one node to be a member:
with a new one its data directory starts empty.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field

import msgspec

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import PyswarmError
from pyswarm.overlay.etcd.server import CLIENT_PORT, PEER_PORT, Release, host_port, url_of


class EtcdMember(msgspec.Struct, frozen=True):
    """A node that runs etcd, and its incarnation."""

    node_id: str
    addr: str
    incarnation: int
    client_port: int = CLIENT_PORT
    peer_port: int = PEER_PORT

    @property
    def peer_url(self) -> str:
        """Where other members reach it. In etcd's own list, this URL identifies the member."""
        return url_of(self.addr, self.peer_port)

    @property
    def client_endpoint(self) -> str:
        """Where clients reach it, in the form for members of the cluster's own etcd."""
        return host_port(self.addr, self.client_port)


class EtcdPlan(msgspec.Struct, frozen=True):
    """All members of one generation, in the order in which they joined. Generation 0 means that there is no etcd
    yet."""

    generation: int = 0
    members: tuple[EtcdMember, ...] = ()
    sealed: bool = False
    last_incarnation: int = 0
    rescue_id: str = ""
    """Of the last restore or forced new cluster. It is part of the token, as a restore repeats generations."""

    @property
    def client_endpoints(self) -> tuple[str, ...]:
        """The endpoints that clients connect to."""
        return tuple(m.client_endpoint for m in self.members)

    def member(self, node_id: str) -> EtcdMember | None:
        """Returns the member on that node."""
        return next((m for m in self.members if m.node_id == node_id), None)

    def without(self, peer_url: str) -> "EtcdPlan":
        """Returns the plan without one member."""
        return msgspec.structs.replace(self, members=tuple(m for m in self.members if m.peer_url != peer_url))


class EtcdAssignment(msgspec.Struct, frozen=True):
    """What one node's daemon has to run."""

    generation: int
    incarnation: int
    token: str
    initial_cluster: str
    state: str
    sealed: bool = False
    client_port: int = CLIENT_PORT
    peer_port: int = PEER_PORT

    @property
    def folder(self) -> str:
        """The data folder's name; each generation and incarnation has its own."""
        return f"{self.generation}-{self.incarnation}"


def encode_plan(plan: EtcdPlan) -> bytes:
    """Returns the plan as the store keeps it."""
    return msgspec.msgpack.encode(plan)


def decode_plan(data: bytes) -> EtcdPlan:
    """Reads the plan from the store; no bytes mean that there is none yet."""
    if not data:
        return EtcdPlan()
    try:
        return msgspec.msgpack.decode(data, type=EtcdPlan)
    except UNREADABLE_DATA as exc:
        raise PyswarmError(f"the stored etcd plan cannot be read: {exc}") from exc


def assignment_for(plan: EtcdPlan, node_id: str) -> EtcdAssignment | None:
    """Returns what ``node_id`` has to run under ``plan``; None for nothing."""
    member = plan.member(node_id)
    if member is None:
        return None
    return EtcdAssignment(
        generation=plan.generation,
        incarnation=member.incarnation,
        token=f"pyswarm-{plan.generation}{plan.rescue_id}",
        initial_cluster=",".join(f"{m.node_id}={m.peer_url}" for m in plan.members),
        # Only a lone member may found a cluster. One that loses its folder later has to join like all others: a
        # second founding under the same token would be mistaken for the real cluster.
        state="new" if len(plan.members) == 1 else "existing",
        sealed=plan.sealed,
        client_port=member.client_port,
        peer_port=member.peer_port,
    )


@dataclass(frozen=True)
class MemberHealth:
    """One member as etcd lists it, and how it answers."""

    member_id: int
    peer_url: str
    learner: bool
    healthy: bool
    down_for_s: float = 0.0
    """How long it has not been healthy."""
    release: Release | None = None
    """The release that it runs; None until it has reported it."""


@dataclass(frozen=True)
class EtcdHealth:
    """What the leader knows of etcd's health."""

    reachable: bool
    """A read that needs a quorum was answered."""
    unreachable_for_s: float = 0.0
    members: tuple[MemberHealth, ...] = ()
    no_space: bool = False
    secured: bool = False
    """This leader has set up users and authentication in this generation."""

    @property
    def release(self) -> Release | None:
        """The release of the oldest member; None while any has not reported its own."""
        releases = [member.release for member in self.members]
        return min((r for r in releases if r is not None), default=None) if None not in releases else None


@dataclass(frozen=True)
class EtcdHosts:
    """The cluster's managers, and which of them are reachable. ``self_id`` is the leader."""

    self_id: str
    addrs: Mapping[str, str]
    """Node id -> address; empty where it is not known yet."""
    alive: frozenset[str]
    failed_for_s: Mapping[str, float] = field(default_factory=dict)
    """Nodes on which etcd did not start in this generation, and how long ago that was."""
    ports: Mapping[str, tuple[int, int]] | None = None
    """(client, peer) ports that are not the usual ones; for tests on one machine."""
    releases: Mapping[str, Release] = field(default_factory=dict)
    """The etcd that is installed on each, where that is known."""


@dataclass(frozen=True)
class EtcdTimeouts:
    """How patient the leader is."""

    broken_after_s: float = 15.0
    join_timeout_s: float = 30.0
    down_timeout_s: float = 60.0
    retry_failed_after_s: float = 60.0
    #: Founding etcd again on a node where it failed leaves all hosts without updates meanwhile.
    refound_after_s: float = 900.0
    max_members: int = 7


@dataclass(frozen=True)
class Bootstrap:
    """Stores ``plan``: a new generation."""

    plan: EtcdPlan
    reason: str


@dataclass(frozen=True)
class Secure:
    """Sets up roles and users and turns authentication on."""


@dataclass(frozen=True)
class StorePlan:
    """Stores ``plan``: nothing has to be done in etcd."""

    plan: EtcdPlan
    reason: str


@dataclass(frozen=True)
class AddLearner:
    """Adds ``member`` to etcd, then stores ``plan``."""

    member: EtcdMember
    plan: EtcdPlan


@dataclass(frozen=True)
class Promote:
    """Lets the learner vote, if it has caught up."""

    member_id: int


@dataclass(frozen=True)
class Remove:
    """Removes a member from etcd, then stores ``plan``."""

    member_id: int
    plan: EtcdPlan
    reason: str


@dataclass(frozen=True)
class Wait:
    """Nothing can be done right now."""

    reason: str


@dataclass(frozen=True)
class Settled:
    """Everything is as it should be."""


#: The names of these classes are values of the label ``step`` of the metric ``pyswarm_etcd_steps_total``.
EtcdStep = Bootstrap | Secure | StorePlan | AddLearner | Promote | Remove | Wait | Settled


def next_step(
    plan: EtcdPlan, managers: EtcdHosts, health: EtcdHealth, limits: EtcdTimeouts | None = None
) -> EtcdStep:
    """Returns the one thing to do now."""
    limits = limits or EtcdTimeouts()
    if not plan.members:
        return _bootstrap(plan, managers, "there is none yet")
    if not any(managers.addrs.get(m.node_id) in (m.addr, "") for m in plan.members):
        return _bootstrap(plan, managers, "no member is where a manager is")
    if not health.reachable:
        if health.unreachable_for_s >= limits.broken_after_s:
            return _bootstrap(plan, managers, f"no quorum for {health.unreachable_for_s:.0f} s")
        return Wait("etcd has no quorum, or has not started yet")
    if health.no_space:
        return _bootstrap(plan, managers, "it is full")
    if plan.sealed:
        return StorePlan(_unsealed(plan), "authentication is on") if health.secured else Secure()
    return (
        _reconcile_list(plan, health)
        or _unwanted(plan, managers, health, limits)
        or _learner(health)
        or _missing(plan, managers, health, limits)
        or Settled()
    )


def _unsealed(plan: EtcdPlan) -> EtcdPlan:
    return msgspec.structs.replace(plan, sealed=False)


#: Stands for the release of the leader's own etcd while that is unknown, so that it is tried first.
_ANY: Release = (0, 0)


def joins(release: Release, cluster: Release) -> bool:
    """Whether an etcd can be a member where the oldest one has the release ``cluster``. etcd refuses members newer
    than itself, and only neighbouring releases understand all of each other's messages."""
    return release[0] == cluster[0] and 0 <= release[1] - cluster[1] <= 1


def why_without(plan: EtcdPlan, releases: Mapping[str, Release], node_id: str) -> str:
    """Returns why a manager can have no member of its own under ``plan``, as a text for its user; empty if it
    can."""
    own = releases.get(node_id)
    others = [releases[m.node_id] for m in plan.members if m.node_id in releases and m.node_id != node_id]
    if own is None or not others or plan.member(node_id) is not None or own <= min(others):
        return ""
    if joins(own, min(others)):
        return ""
    here, there = (".".join(map(str, each)) for each in (own, min(others)))
    return (
        f"this manager runs no etcd and uses that of the others: its etcd {here} cannot be in one cluster with "
        f"their {there}; all managers need neighbouring releases of etcd"
    )


def _new_member(plan: EtcdPlan, managers: EtcdHosts, node_id: str) -> EtcdMember:
    ports = (managers.ports or {}).get(node_id, (CLIENT_PORT, PEER_PORT))
    return EtcdMember(node_id, managers.addrs[node_id], plan.last_incarnation + 1, *ports)


def _candidates(managers: EtcdHosts) -> list[str]:
    """Returns the managers that are alive and can be reached."""
    return [n for n, addr in managers.addrs.items() if addr and n in managers.alive]


def _bootstrap(plan: EtcdPlan, managers: EtcdHosts, reason: str) -> EtcdStep:
    """Founds etcd where its release is the oldest, so that the others can join, and if possible on the leader's
    own node, which is certainly alive. Nodes where etcd failed are the last resort, in turn."""
    own = managers.releases.get(managers.self_id, _ANY)
    candidates = sorted(
        _candidates(managers),
        key=lambda n: (
            -managers.failed_for_s.get(n, math.inf),
            managers.releases.get(n, own),
            n != managers.self_id,
            n,
        ),
    )
    return _found(plan, managers, candidates[0], reason) if candidates else Wait("no manager is alive")


def _found(plan: EtcdPlan, managers: EtcdHosts, node_id: str, reason: str) -> Bootstrap:
    first_member = _new_member(plan, managers, node_id)
    new = msgspec.structs.replace(
        plan,
        generation=plan.generation + 1,
        members=(first_member,),
        sealed=True,
        last_incarnation=first_member.incarnation,
    )
    return Bootstrap(new, reason)


def _reconcile_list(plan: EtcdPlan, health: EtcdHealth) -> EtcdStep | None:
    """Returns the step by which plan and etcd's list agree again. They differ if a leader was lost after changing
    one and before storing the other."""
    planned = {m.peer_url for m in plan.members}
    listed = {m.peer_url for m in health.members}
    for member in health.members:
        if member.peer_url not in planned:
            return Remove(member.member_id, plan, "it is not in the plan")
    for planned_member in plan.members:
        if planned_member.peer_url not in listed:
            return StorePlan(plan.without(planned_member.peer_url), "etcd does not list it")
    return None


def _can_spare(health: EtcdHealth, member: MemberHealth) -> bool:
    """Whether the other members have a quorum of their own."""
    if member.learner:
        return True
    others = [m for m in health.members if not m.learner and m is not member]
    return bool(others) and sum(m.healthy for m in others) > len(others) // 2


def _unwanted(plan: EtcdPlan, managers: EtcdHosts, health: EtcdHealth, limits: EtcdTimeouts) -> EtcdStep | None:
    by_url = {m.peer_url: m for m in plan.members}
    for seen in health.members:
        planned = by_url[seen.peer_url]
        reason = _why_unwanted(planned, seen, managers, limits)
        if reason and _can_spare(health, seen):
            return Remove(seen.member_id, plan.without(seen.peer_url), reason)
    return None


def _why_unwanted(planned: EtcdMember, seen: MemberHealth, managers: EtcdHosts, limits: EtcdTimeouts) -> str:
    if planned.node_id not in managers.addrs:
        return "its node is no manager any more"
    if managers.addrs[planned.node_id] not in (planned.addr, ""):
        return "its node has another address now"
    if seen.healthy:
        return ""
    if planned.node_id in managers.failed_for_s:
        return "it does not start"
    # The member of a manager that is down stays: both come back with their data.
    timeout_s = limits.join_timeout_s if seen.learner else limits.down_timeout_s
    if seen.down_for_s >= timeout_s and (seen.learner or planned.node_id in managers.alive):
        return f"it has not answered for {seen.down_for_s:.0f} s"
    return ""


def _learner(health: EtcdHealth) -> EtcdStep | None:
    for member in health.members:
        if member.learner:
            return Promote(member.member_id) if member.healthy else Wait("a learner is starting")
    return None


def _missing(plan: EtcdPlan, managers: EtcdHosts, health: EtcdHealth, limits: EtcdTimeouts) -> EtcdStep | None:
    """Adds the next member. etcd 3.4 takes one learner at a time, and only while every member is connected."""
    if len(plan.members) >= limits.max_members:
        return None
    candidates = sorted(
        node_id
        for node_id in _candidates(managers)
        if plan.member(node_id) is None
        and managers.failed_for_s.get(node_id, limits.retry_failed_after_s) >= limits.retry_failed_after_s
    )
    if not candidates:
        return None
    if not all(m.healthy for m in health.members):
        return Wait("a member is down; etcd takes no new one until it is back or removed")
    for node_id in candidates:
        release = managers.releases.get(node_id)
        if release is None or health.release is None or joins(release, health.release):
            member = _new_member(plan, managers, node_id)
            new = msgspec.structs.replace(
                plan, members=(*plan.members, member), last_incarnation=member.incarnation
            )
            return AddLearner(member, new)
        rested_s = managers.failed_for_s.get(node_id, limits.refound_after_s)
        if release < health.release and rested_s >= limits.refound_after_s:
            there, here = (".".join(map(str, each)) for each in (release, health.release))
            # Founded anywhere else, the next look would find the same.
            return _found(plan, managers, node_id, f"the etcd {there} of a manager cannot join one of {here}")
    return None
