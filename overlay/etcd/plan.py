"""Decides which managers run an etcd member, and what the leader has to do next about that. Pure.

The plan is kept in the cluster's replicated store. Each node that it names receives its part (``assignment_for``),
and the node's daemon runs etcd accordingly. The leader compares the plan, the managers and what etcd reports, and
takes one step at a time (``next_step``). The main cases are:

    no plan ........................ Bootstrap: one member, sealed (authentication is not on yet)
    sealed ......................... Secure: roles, users, authentication on; then StorePlan, unsealed
    a manager without a member ..... AddLearner; once it has caught up, Promote
    its etcd is older than theirs .. Bootstrap on that manager: an etcd cannot join newer members
    a member without a manager ..... Remove
    a member that does not start ... Remove; tried again later, from an empty directory
    no quorum for a while .......... Bootstrap of the next generation: all data is wiped, the leader refills

etcd holds only what the store has too, so giving up a generation loses nothing, and hosts keep their last state
meanwhile. Therefore a broken quorum is never repaired.

A generation is one bootstrap of etcd. Each has its own token, hence its own cluster ID, so that members and
watchers of two generations never mistake each other. An incarnation is one attempt of one node to be a member.
With a new incarnation, the node's data directory starts empty.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field

import msgspec

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import PyswarmError
from pyswarm.overlay.etcd.server import CLIENT_PORT, PEER_PORT, Release, host_port, url_of


class EtcdMember(msgspec.Struct, frozen=True):
    """A node that the leader has chosen to run a member of etcd. ``incarnation`` numbers this attempt to be a
    member; each attempt starts with an empty data directory.
    """

    node_id: str
    addr: str
    incarnation: int
    client_port: int = CLIENT_PORT
    peer_port: int = PEER_PORT

    @property
    def peer_url(self) -> str:
        """The URL at which other etcd members reach this member. It identifies the member in etcd's own list."""
        return url_of(self.addr, self.peer_port)

    @property
    def client_endpoint(self) -> str:
        """The ``HOST:PORT`` at which clients reach this member. It has no scheme, which marks it as a member of
        the cluster's own etcd.
        """
        return host_port(self.addr, self.client_port)


class EtcdPlan(msgspec.Struct, frozen=True):
    """The stored plan of which nodes run etcd, in the order in which they joined.

    ``generation`` counts the bootstraps of etcd, and is 0 while there is none yet. ``sealed`` is true from a
    bootstrap until authentication is on.
    """

    generation: int = 0
    members: tuple[EtcdMember, ...] = ()
    sealed: bool = False
    last_incarnation: int = 0
    rescue_id: str = ""
    """The ID of the last restore or forced new cluster. It is in the token, as a restore repeats generations."""

    @property
    def client_endpoints(self) -> tuple[str, ...]:
        """The endpoints that clients connect to."""
        return tuple(m.client_endpoint for m in self.members)

    def member(self, node_id: str) -> EtcdMember | None:
        """Returns the planned etcd member on a node, or None if the node has none."""
        return next((m for m in self.members if m.node_id == node_id), None)

    def without(self, peer_url: str) -> "EtcdPlan":
        """Returns a copy of the plan without the member that has this peer URL."""
        return msgspec.structs.replace(self, members=tuple(m for m in self.members if m.peer_url != peer_url))


class EtcdAssignment(msgspec.Struct, frozen=True):
    """The settings with which the leader tells one node's daemon to run an etcd member."""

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
        """The name of etcd's data directory. Each bootstrap (generation) and each attempt to join (incarnation)
        gets a new directory.
        """
        return f"{self.generation}-{self.incarnation}"


def encode_plan(plan: EtcdPlan) -> bytes:
    """Returns the plan of which nodes run etcd in MessagePack, as the managers' Raft store keeps it."""
    return msgspec.msgpack.encode(plan)


def decode_plan(data: bytes) -> EtcdPlan:
    """Decodes the plan of which nodes run etcd, as the managers' Raft store keeps it. Empty data means that there
    is no etcd yet, and gives an empty plan. Raises PyswarmError if the data is unreadable.
    """
    if not data:
        return EtcdPlan()
    try:
        return msgspec.msgpack.decode(data, type=EtcdPlan)
    except UNREADABLE_DATA as exc:
        raise PyswarmError(f"the stored etcd plan cannot be read: {exc}") from exc


def assignment_for(plan: EtcdPlan, node_id: str) -> EtcdAssignment | None:
    """Returns the settings with which a node has to run etcd under ``plan``, or None if the node is no member."""
    member = plan.member(node_id)
    if member is None:
        return None
    return EtcdAssignment(
        generation=plan.generation,
        incarnation=member.incarnation,
        token=f"pyswarm-{plan.generation}{plan.rescue_id}",
        initial_cluster=",".join(f"{m.node_id}={m.peer_url}" for m in plan.members),
        # Only a lone member may bootstrap a cluster. A member that loses its directory later has to join like all
        # others: a second bootstrap under the same token would be mistaken for the real cluster.
        state="new" if len(plan.members) == 1 else "existing",
        sealed=plan.sealed,
        client_port=member.client_port,
        peer_port=member.peer_port,
    )


@dataclass(frozen=True)
class MemberHealth:
    """The health of one member that etcd lists, as the leader has observed it."""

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
    """The health of the whole etcd cluster and of its members, as the leader has observed it."""

    reachable: bool
    """Whether a read that needs a quorum was answered."""
    unreachable_for_s: float = 0.0
    members: tuple[MemberHealth, ...] = ()
    no_space: bool = False
    secured: bool = False
    """Whether this leader has set up users and authentication in this generation."""

    @property
    def release(self) -> Release | None:
        """The lowest etcd release that any member runs. It is None until every member has reported its release."""
        releases = [member.release for member in self.members]
        if None in releases:
            return None
        return min((release for release in releases if release is not None), default=None)


@dataclass(frozen=True)
class EtcdHosts:
    """The managers that could run an etcd member, with their addresses, liveness and installed releases of etcd.
    ``self_id`` is the leader.
    """

    self_id: str
    addrs: Mapping[str, str]
    """Node id -> address; empty where it is not known yet."""
    alive: frozenset[str]
    failed_for_s: Mapping[str, float] = field(default_factory=dict)
    """Nodes on which this leader has seen etcd fail to start or stop answering, and how long ago that was."""
    ports: Mapping[str, tuple[int, int]] | None = None
    """(client, peer) ports that are not the usual ones; for tests on one machine."""
    releases: Mapping[str, Release] = field(default_factory=dict)
    """The release of etcd that is installed on each manager, where that is known."""


@dataclass(frozen=True)
class EtcdTimeouts:
    """The timeouts after which the leader gives up on etcd or on a member, or tries a failed node again, and the
    limit on the number of members.
    """

    broken_after_s: float = 15.0
    join_timeout_s: float = 30.0
    down_timeout_s: float = 60.0
    retry_failed_after_s: float = 60.0
    #: The wait before etcd is bootstrapped again, for the sake of its older release, on a node where it has
    #: failed. It is long, as no host gets updates during an attempt.
    refound_after_s: float = 900.0
    max_members: int = 7


@dataclass(frozen=True)
class Bootstrap:
    """The leader's step that starts a new, empty etcd cluster with one member. The leader only stores ``plan``,
    the new list of members, and that member's daemon then starts etcd.
    """

    plan: EtcdPlan
    reason: str


@dataclass(frozen=True)
class Secure:
    """The step that sets up etcd's roles and users, and turns authentication on."""


@dataclass(frozen=True)
class StorePlan:
    """The leader's step that only stores a changed ``plan`` (which nodes run etcd, and whether authentication is
    on), and changes nothing in etcd.
    """

    plan: EtcdPlan
    reason: str


@dataclass(frozen=True)
class AddLearner:
    """The leader's step that adds ``member`` to etcd as a learner, which does not vote yet, and then stores
    ``plan``, the new list of members.
    """

    member: EtcdMember
    plan: EtcdPlan


@dataclass(frozen=True)
class Promote:
    """The step that promotes a learner to a voting member, if it has caught up."""

    member_id: int


@dataclass(frozen=True)
class Remove:
    """The leader's step that removes a member from etcd, and then stores ``plan``, the list of the remaining
    members.
    """

    member_id: int
    plan: EtcdPlan
    reason: str


@dataclass(frozen=True)
class Wait:
    """The result when etcd needs a change that is not possible yet. ``reason`` says what the leader waits for."""

    reason: str


@dataclass(frozen=True)
class Settled:
    """The result when the leader has nothing to change in etcd's membership."""


#: The names of these classes, except Wait and Settled, are the values of the label ``step`` of the metric
#: ``pyswarm_etcd_steps_total``.
EtcdStep = Bootstrap | Secure | StorePlan | AddLearner | Promote | Remove | Wait | Settled


def next_step(
    plan: EtcdPlan, managers: EtcdHosts, health: EtcdHealth, limits: EtcdTimeouts | None = None
) -> EtcdStep:
    """Returns the next step that the leader has to take to get a healthy etcd on the managers, such as a bootstrap
    or the addition of a member. The step is Wait or Settled if there is nothing to do now.
    """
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
        or _removal_step(plan, managers, health, limits)
        or _promotion_step(health)
        or _addition_step(plan, managers, health, limits)
        or Settled()
    )


def _unsealed(plan: EtcdPlan) -> EtcdPlan:
    return msgspec.structs.replace(plan, sealed=False)


#: Stands for the release of the leader's own etcd while that is unknown, so that it is tried first.
_ANY: Release = (0, 0)


def joins(release: Release, cluster: Release) -> bool:
    """Returns whether an etcd of ``release`` can join a cluster whose oldest member has the release ``cluster``.
    It must be the same release or one minor version newer.

    An etcd refuses to join members that are newer than itself, and only neighbouring releases understand all of
    each other's messages.
    """
    return release[0] == cluster[0] and 0 <= release[1] - cluster[1] <= 1


def why_no_member(plan: EtcdPlan, releases: Mapping[str, Release], node_id: str) -> str:
    """Returns a message for users if a manager runs no etcd member because its etcd is too new for the present
    members. Returns an empty string in all other cases.
    """
    own = releases.get(node_id)
    others = [releases[m.node_id] for m in plan.members if m.node_id in releases and m.node_id != node_id]
    if own is None or not others or plan.member(node_id) is not None or own <= min(others):
        return ""
    if joins(own, min(others)):
        return ""
    own_version, their_version = _version_text(own), _version_text(min(others))
    return (
        f"this manager runs no etcd and uses that of the others: its etcd {own_version} cannot be in one cluster "
        f"with their {their_version}; all managers need neighbouring releases of etcd"
    )


def _version_text(release: Release) -> str:
    return ".".join(map(str, release))


def _new_member(plan: EtcdPlan, managers: EtcdHosts, node_id: str) -> EtcdMember:
    ports = (managers.ports or {}).get(node_id, (CLIENT_PORT, PEER_PORT))
    return EtcdMember(node_id, managers.addrs[node_id], plan.last_incarnation + 1, *ports)


def _candidates(managers: EtcdHosts) -> list[str]:
    """Returns the IDs of the managers that are alive and whose address is known."""
    return [n for n, addr in managers.addrs.items() if addr and n in managers.alive]


def _bootstrap(plan: EtcdPlan, managers: EtcdHosts, reason: str) -> EtcdStep:
    """Chooses the manager on which a new etcd cluster starts, and returns the Bootstrap step, or Wait if no
    manager with a known address is alive.

    Managers on which etcd has failed come last, the most recent failure last of all. Among the others the oldest
    release of etcd wins, so that the rest can join. On a tie the leader's own node wins, which is certainly alive.
    """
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
    return _bootstrap_on(plan, managers, candidates[0], reason) if candidates else Wait("no manager is alive")


def _bootstrap_on(plan: EtcdPlan, managers: EtcdHosts, node_id: str, reason: str) -> Bootstrap:
    """Returns the step that starts a new, empty etcd cluster in place of any present one, with ``node_id`` as its
    only member.
    """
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
    """Returns a step that brings the stored list of etcd's members (``plan``) and etcd's own list closer together,
    or None if they agree. A member that only one of them has is removed from it. They differ, for example, if a
    leader was lost after changing etcd and before storing the plan.
    """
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
    """Returns whether etcd keeps its quorum if this member is removed."""
    if member.learner:
        return True
    others = [m for m in health.members if not m.learner and m is not member]
    return bool(others) and sum(m.healthy for m in others) > len(others) // 2


def _removal_step(
    plan: EtcdPlan, managers: EtcdHosts, health: EtcdHealth, limits: EtcdTimeouts
) -> EtcdStep | None:
    """Returns the step that removes the first etcd member that has to go, for example because its node is no
    manager any more, and without which etcd keeps its quorum. Returns None if there is no such member.
    """
    by_url = {m.peer_url: m for m in plan.members}
    for seen in health.members:
        planned = by_url[seen.peer_url]
        reason = _why_unwanted(planned, seen, managers, limits)
        if reason and _can_spare(health, seen):
            return Remove(seen.member_id, plan.without(seen.peer_url), reason)
    return None


def _why_unwanted(planned: EtcdMember, seen: MemberHealth, managers: EtcdHosts, limits: EtcdTimeouts) -> str:
    """Returns why a member has to be removed from etcd, or an empty string if it stays."""
    if planned.node_id not in managers.addrs:
        return "its node is no manager any more"
    if managers.addrs[planned.node_id] not in (planned.addr, ""):
        return "its node has another address now"
    if seen.healthy:
        return ""
    if planned.node_id in managers.failed_for_s:
        return "it does not start"
    # The voting member of a manager that is down stays: both come back with their data.
    timeout_s = limits.join_timeout_s if seen.learner else limits.down_timeout_s
    if seen.down_for_s >= timeout_s and (seen.learner or planned.node_id in managers.alive):
        return f"it has not answered for {seen.down_for_s:.0f} s"
    return ""


def _promotion_step(health: EtcdHealth) -> EtcdStep | None:
    """Returns the step that promotes etcd's learner, Wait while the learner is not healthy, or None if there is no
    learner.
    """
    for member in health.members:
        if member.learner:
            return Promote(member.member_id) if member.healthy else Wait("a learner is starting")
    return None


def _addition_step(
    plan: EtcdPlan, managers: EtcdHosts, health: EtcdHealth, limits: EtcdTimeouts
) -> EtcdStep | None:
    """Returns the step that gives another manager an etcd member, or None if no manager can get a member now.

    The step is AddLearner, or Bootstrap (a new etcd cluster on that manager) if its etcd is too old to join. It is
    Wait if there is a candidate but a member is down, as etcd 3.4 takes a learner only while every member is
    connected.
    """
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
        since_failure_s = managers.failed_for_s.get(node_id, limits.refound_after_s)
        if release < health.release and since_failure_s >= limits.refound_after_s:
            older, newer = _version_text(release), _version_text(health.release)
            # The bootstrap has to be on this node. On any other, the next check would find the same conflict.
            return _bootstrap_on(
                plan, managers, node_id, f"the etcd {older} of a manager cannot join one of {newer}"
            )
    return None
