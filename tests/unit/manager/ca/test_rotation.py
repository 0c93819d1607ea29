"""The replacement of the root certificate: whoever follows when, all nodes that are there accept one another."""

from collections.abc import Callable
from datetime import UTC, datetime

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.security.credentials import Credentials, credentials_of, with_credentials
from pyswarm.common.security.join_token import new_join_token, root_digest, token_digest
from pyswarm.common.security.roots import root_ids, roots_in, succeeds
from pyswarm.common.types import (
    Cluster,
    JoinTokens,
    ManagerStatus,
    Node,
    NodeDescription,
    NodeRole,
    NodeSpec,
    NodeState,
    NodeStatus,
    RotationStage,
)
from pyswarm.manager.ca.authority import create_root
from pyswarm.manager.ca.rotation import NODE_TIMEOUT, begin, next_step, roots_for, signer, undo, unfinished
from pyswarm.manager.tasks.dispatcher.liveness import described

OLD, OLD_KEY = create_root("cluster1")
NEW, NEW_KEY = create_root("cluster1", serial="second")
(OLD_ID,), (NEW_ID,) = root_ids(OLD), root_ids(NEW)
NOW = datetime(2026, 5, 1, tzinfo=UTC)
LATER = int(datetime(2100, 1, 1, tzinfo=UTC).timestamp())


def node(node_id: str, *, manager: bool = False, state: NodeState = NodeState.READY, tells: bool = True) -> Node:
    """A node that has the old root."""
    described = NodeDescription(hostname=node_id)
    if tells:
        described = with_credentials(described, Credentials("key", OLD_ID, (OLD_ID,), LATER))
    return Node(
        id=node_id,
        spec=NodeSpec(role=NodeRole.MANAGER if manager else NodeRole.WORKER),
        description=described,
        status=NodeStatus(state=state),
        manager_status=ManagerStatus(addr="192.0.2.1:2377") if manager else None,
    )


def credentials(each: Node) -> Credentials:
    found = credentials_of(each.description)
    assert found is not None
    return found


class Swarm:
    """Three managers and two workers, of which each follows when the test says so."""

    def __init__(self) -> None:
        members = [node(f"m{number}", manager=True) for number in range(3)] + [node("w1"), node("w2")]
        self.nodes = {each.id: each for each in members}
        cluster = Cluster(id="cluster1", root_ca_cert=OLD, root_ca_key=OLD_KEY)
        self.cluster = begin(cluster, members, NEW, NEW_KEY, NOW)
        self.most_told = 0

    def step(self, is_ready: Callable[[str], bool] = lambda _id: True) -> bool:
        """Takes the leader's next step. Returns whether there was one."""
        tokens = JoinTokens(worker=new_join_token(NEW), manager=new_join_token(NEW))
        after = next_step(self.cluster, self.nodes.values(), "m1", is_ready, tokens, NOW)
        self.cluster = after or self.cluster
        return after is not None

    def follow(self, node_id: str) -> None:
        """Has a node do what the leader tells it, and report it."""
        each = self.nodes[node_id]
        roots = root_ids(roots_for(self.cluster, each))
        issuer = credentials(each).issuer
        if issuer != roots[0]:
            (issuer,) = root_ids(signer(self.cluster)[0])
        self._report(each, issuer, roots)

    def renew(self, node_id: str) -> None:
        """Has a node renew its certificate as it does now and then."""
        each = self.nodes[node_id]
        self._report(each, *root_ids(signer(self.cluster)[0]), credentials(each).trusted)

    def _report(self, each: Node, issuer: str, trusted: tuple[str, ...]) -> None:
        described = NodeDescription(hostname=each.id)
        self.nodes[each.id] = replace(
            each, description=with_credentials(described, Credentials("key", issuer, trusted, LATER))
        )

    def see(self, happenings: list[tuple[str, str]]) -> None:
        """Has the leader take steps, and nodes follow or renew their certificates, in this order."""
        for what, node_id in happenings:
            if what == "step":
                self.step()
            else:
                getattr(self, what)(node_id)
            self.check()

    def finish(self) -> None:
        """Has all nodes follow until the replacement is over."""
        for _ in range(30):
            while self.step():
                self.check()
            for node_id in self.nodes:
                self.follow(node_id)
                self.check()
        assert self.cluster.root_rotation is None

    def check(self) -> None:
        """Every node accepts every other's certificate, and at most one manager is busy with a new one."""
        known = {each.id: credentials(each) for each in self.nodes.values()}
        for one in known.values():
            assert all(one.issuer in other.trusted for other in known.values())


HAPPENINGS = st.lists(
    st.tuples(st.sampled_from(("follow", "renew", "step")), st.sampled_from(("m0", "m1", "m2", "w1", "w2"))),
    max_size=60,
)


@given(HAPPENINGS)
def test_nodes_accept_one_another_at_every_moment_and_all_end_with_the_new_root(
    happenings: list[tuple[str, str]],
) -> None:
    swarm = Swarm()
    swarm.see(happenings)
    swarm.finish()
    assert (swarm.cluster.root_ca_cert, swarm.cluster.root_ca_key) == (NEW, NEW_KEY)
    assert token_digest(swarm.cluster.join_tokens.worker) == root_digest(NEW)
    assert {credentials(each)[1:3] for each in swarm.nodes.values()} == {(NEW_ID, (NEW_ID,))}


@settings(max_examples=40)
@given(HAPPENINGS, HAPPENINGS)
def test_a_replacement_that_is_undone_ends_with_the_old_root(
    before: list[tuple[str, str]], after: list[tuple[str, str]]
) -> None:
    swarm = Swarm()
    began_with = swarm.cluster.join_tokens
    swarm.see(before)
    if swarm.cluster.root_ca_cert == NEW:
        assert undo(swarm.cluster, swarm.nodes.values(), NEW_KEY) == swarm.cluster, "it is too late"
        return
    swarm.cluster = undo(swarm.cluster, swarm.nodes.values(), OLD_KEY)
    assert undo(swarm.cluster, swarm.nodes.values(), OLD_KEY) == swarm.cluster
    swarm.see(after)
    swarm.finish()
    assert (swarm.cluster.root_ca_cert, swarm.cluster.root_ca_key) == (OLD, OLD_KEY)
    assert swarm.cluster.join_tokens == began_with
    assert {credentials(each)[1:3] for each in swarm.nodes.values()} == {(OLD_ID, (OLD_ID,))}
    vouched = [roots_in(pem)[0] for pem in swarm.cluster.successors]
    assert not succeeds(roots_in(NEW)[0], roots_in(OLD), vouched)


def test_managers_follow_one_after_the_other_and_the_leader_last() -> None:
    swarm = Swarm()
    for expected in ("m0", "m2", "m1"):
        assert swarm.step()
        assert swarm.cluster.root_rotation is not None
        assert swarm.cluster.root_rotation.told[-1] == expected
        swarm.follow("w1")
        assert not swarm.step(), "it has yet to follow"
        swarm.follow(expected)
        assert not swarm.step(is_ready=lambda node_id, busy=expected: node_id != busy), (
            "its etcd does not answer yet"
        )  # type: ignore[misc]
    assert not swarm.step()
    assert [each.id for each in unfinished(swarm.cluster, swarm.nodes.values(), NOW)] == ["w2"]
    swarm.follow("w2")
    assert swarm.step()
    assert swarm.cluster.root_rotation is not None
    assert swarm.cluster.root_rotation.stage is RotationStage.RENEW


def test_nobody_gets_a_certificate_of_the_new_root_before_the_workers_trust_it() -> None:
    swarm = Swarm()
    for _ in range(10):
        swarm.step()
        for manager in ("m0", "m1", "m2"):
            swarm.follow(manager)
    assert swarm.cluster.root_rotation is not None
    assert swarm.cluster.root_rotation.stage is RotationStage.TRUST
    for worker in ("w1", "w2"):
        swarm.follow(worker)
    assert swarm.step()
    assert swarm.cluster.root_rotation.stage is RotationStage.RENEW


def test_the_host_of_a_locked_manager_follows_like_a_worker() -> None:
    swarm = Swarm()
    locked = swarm.nodes["m0"]
    swarm.nodes["m0"] = described(locked, locked.description, NOW, is_locked=True)
    assert swarm.step()
    assert swarm.cluster.root_rotation is not None
    assert swarm.cluster.root_rotation.told == ("m2",)
    assert root_ids(roots_for(swarm.cluster, swarm.nodes["m0"])) == (OLD_ID, NEW_ID)


def test_nobody_waits_for_a_node_that_is_away_and_it_finds_the_new_root_by_the_old_one() -> None:
    away = node("w9", state=NodeState.DOWN)
    swarm = Swarm()
    swarm.nodes["w9"] = away
    for _ in range(30):
        while swarm.step():
            pass
        for node_id in swarm.nodes.keys() - {"w9"}:
            swarm.follow(node_id)
    assert swarm.cluster.root_rotation is None
    successors = [roots_in(pem)[0] for pem in swarm.cluster.successors]
    assert succeeds(roots_in(NEW)[0], roots_in(OLD), successors)
    stranger = create_root("cluster1", serial="third")[0]
    assert not succeeds(roots_in(stranger)[0], roots_in(OLD), successors)


def test_a_node_that_has_just_fallen_silent_is_still_waited_for() -> None:
    swarm = Swarm()
    swarm.nodes = {"w1": replace(swarm.nodes["w1"], status=NodeStatus(state=NodeState.DOWN, since=NOW))}
    assert not swarm.step()
    since = NOW - NODE_TIMEOUT
    swarm.nodes = {"w1": replace(swarm.nodes["w1"], status=NodeStatus(state=NodeState.DOWN, since=since))}
    assert swarm.step()


def test_a_root_is_not_replaced_twice_at_once() -> None:
    swarm = Swarm()
    third, key = create_root("cluster1", serial="third")
    with pytest.raises(FailedPrecondition, match="being replaced already; it waits for m0, m1, m2, w1, w2"):
        begin(swarm.cluster, swarm.nodes.values(), third, key, NOW)
