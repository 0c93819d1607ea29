"""Which bridges are closed after a flush of the firewall, and when they are left open."""

import pytest

from pyswarm.overlay.enginerules import closing
from pyswarm.overlay.firewall.iptables_text import SavedTable

BRIDGES = frozenset({"docker0", "br-1"})
ENGINE_26 = {
    "FORWARD": ["-j DOCKER-USER", "-o docker0 -j DOCKER", "-o br-1 -j DOCKER", "-i wg0 -o br-lan -j DROP"],
    "DOCKER": [],
    "DOCKER-ISOLATION-STAGE-1": ["! -s 10.213.0.0/24 -o pswb4097 -j DROP"],
}
ENGINE_28 = {
    "FORWARD": ["-j DOCKER-USER", "-j DOCKER-FORWARD"],
    "DOCKER": ["! -i docker0 -o docker0 -j DROP", "! -i br-1 -o br-1 -j DROP"],
    "DOCKER-BRIDGE": ["-o docker0 -j DOCKER", "-o br-1 -j DOCKER"],
}
FLUSHED = {"FORWARD": ["-j DOCKER-USER"]}
WITH_JUMP = ENGINE_26 | {"FORWARD": [*ENGINE_26["FORWARD"], closing.JUMP], closing.CHAIN: []}


def table(policy: str, rules: dict[str, list[str]]) -> SavedTable:
    return SavedTable({"FORWARD": policy}, rules)


@pytest.mark.parametrize(
    ("policy", "rules", "closed"),
    [("DROP", ENGINE_26, BRIDGES), ("ACCEPT", ENGINE_26, set()), ("ACCEPT", ENGINE_28, BRIDGES)],
)
def test_the_policy_or_the_engines_rules_close_its_bridges(
    policy: str, rules: dict[str, list[str]], closed: set[str]
) -> None:
    assert closing.closed_bridges(table(policy, rules)) == closed


@pytest.mark.parametrize(
    ("policy", "rules", "closed_before", "wanted"),
    [
        pytest.param("ACCEPT", FLUSHED, BRIDGES, BRIDGES, id="flushed"),
        pytest.param("ACCEPT", FLUSHED, set(), set(), id="open before the flush"),
        pytest.param("DROP", FLUSHED, BRIDGES, set(), id="the policy has stayed"),
        pytest.param("ACCEPT", ENGINE_26, {"docker0"}, BRIDGES, id="the rules are back without the policy"),
        pytest.param("ACCEPT", ENGINE_28, BRIDGES, set(), id="the engine has closed them itself"),
        pytest.param("ACCEPT", WITH_JUMP, set(), BRIDGES, id="an earlier daemon has closed them"),
        pytest.param("DROP", WITH_JUMP, set(), set(), id="the policy is back"),
        pytest.param("ACCEPT", ENGINE_26 | {closing.CHAIN: []}, set(), set(), id="the admin has deleted the jump"),
    ],
)
def test_only_bridges_that_a_flush_has_opened_are_closed(
    policy: str, rules: dict[str, list[str]], closed_before: set[str], wanted: set[str]
) -> None:
    assert closing.bridges_to_close(table(policy, rules), closed_before) == wanted


def test_a_host_that_needs_no_chain_is_not_changed() -> None:
    assert closing.changes(table("DROP", ENGINE_26), set()) == ""
