"""The commands that bring the engine's iptables chains to their desired state."""

import pytest

from pyswarm.overlay.firewall.iptables import CHAIN, RULES, is_damaged, plan_entrance, plan_user_chain

FRAME = [f"-N {CHAIN}", f"-A {CHAIN} -j RETURN"]
OURS = [f"-A {CHAIN} {rule}" for rule in RULES]
OWNERS = f"-A {CHAIN} -s 192.0.2.66/32 -j DROP"


def run(listing: list[str], commands: list[str]) -> list[str]:
    """Returns the chain after the commands."""
    rules = list(listing)
    for command in commands:
        verb, chain, *rest = command.split()
        if verb == "-D":
            rules.remove(f"-A {chain} {' '.join(rest)}")
        else:
            rules.insert(int(rest[0]), f"-A {chain} {' '.join(rest[1:])}")
    return rules


@pytest.mark.parametrize(
    "listing",
    [
        FRAME,
        [FRAME[0]],
        [FRAME[0], OWNERS, FRAME[1]],
        [FRAME[0], *OURS, FRAME[1]],
        [FRAME[0], OURS[2], OWNERS, OURS[0], FRAME[1]],
        [FRAME[0], OWNERS, FRAME[1], *OURS],
        [FRAME[0], OURS[0], OURS[0], *OURS, FRAME[1], OURS[1]],
    ],
)
def test_pyswarms_rules_are_once_at_the_end_of_the_owners_chain(listing: list[str]) -> None:
    done = run(listing, plan_user_chain(listing, RULES))
    end = done.index(FRAME[1]) if FRAME[1] in done else len(done)
    assert sorted(done[:end]) == sorted([FRAME[0], *OURS, *([OWNERS] if OWNERS in listing else [])])
    assert not set(done[end:]) & set(OURS)
    assert plan_user_chain(done, RULES) == []
    gone = run(done, plan_user_chain(done, ()))
    assert not set(gone) & set(OURS)
    assert [line for line in gone if line not in OURS] == [line for line in listing if line not in OURS]


def test_a_rule_of_the_owner_comes_first() -> None:
    listing = [FRAME[0], OWNERS, FRAME[1]]
    assert run(listing, plan_user_chain(listing, RULES)) == [FRAME[0], OWNERS, *OURS, FRAME[1]]
    assert plan_user_chain(["iptables: No chain/target/match by that name."], RULES) == []


def test_a_chain_that_the_engine_has_just_made_is_not_damaged() -> None:
    assert not is_damaged(FRAME)
    assert not is_damaged([FRAME[0], OWNERS, *OURS, FRAME[1]])
    assert not is_damaged([FRAME[0], *OURS])
    assert is_damaged([FRAME[0], *OURS[:2], FRAME[1]])
    assert is_damaged(FRAME[:1]), "flushed: the engine's own rule is gone too"
    assert is_damaged([]), "no chain"


JUMP = "-A FORWARD -j DOCKER-USER"
ISOLATION = "-A FORWARD -j DOCKER-ISOLATION-STAGE-1"


BESIDE = [f"-A FORWARD {rule}" for rule in RULES]


@pytest.mark.parametrize(
    "rules",
    [
        [ISOLATION],
        [JUMP, ISOLATION],
        [ISOLATION, JUMP],  # after a restart of the engine while containers run
        [ISOLATION, JUMP, JUMP],
        [*BESIDE, ISOLATION],  # while the engine makes a network
        [JUMP, *BESIDE[:2], ISOLATION, BESIDE[2]],
        [JUMP, *BESIDE, BESIDE[0], ISOLATION],
        [JUMP, *BESIDE, ISOLATION, JUMP],
    ],
)
def test_the_engines_refusals_come_after_the_owners_chain_and_ours(rules: list[str]) -> None:
    listing = ["-P FORWARD DROP", *rules]
    done = run(listing, plan_entrance(listing, RULES))
    assert done == ["-P FORWARD DROP", JUMP, *BESIDE, ISOLATION]
    assert plan_entrance(done, RULES) == []
    gone = run(done, plan_entrance(done, ()))
    assert gone == ["-P FORWARD DROP", JUMP, ISOLATION], "the jump is the engine's"
    assert plan_entrance(gone, ()) == []


def test_a_duplicate_jump_is_removed() -> None:
    """The engine and pyswarm have added a jump at the same moment."""
    listing = ["-P FORWARD DROP", JUMP, ISOLATION, JUMP]
    gone = run(listing, plan_entrance(listing, ()))
    assert gone == ["-P FORWARD DROP", JUMP, ISOLATION]
    assert plan_entrance(gone, ()) == []
