"""The rule that keeps services on one host, which the client and the managers share."""

import pytest

from pyswarm.common.services.colocation import find_group, needs_several_hosts


def peers(member: int, *links: set[int]) -> set[int]:
    return {other for link in links if member in link for other in link}


@pytest.mark.parametrize(("has_proxies", "expected"), [(True, [1, 2, 3, 4, 5]), (False, [1, 2, 3])])
def test_a_group_follows_chains_of_all_kinds_of_links(has_proxies: bool, expected: list[int]) -> None:
    group = find_group(
        [3],
        network_peers=lambda member: peers(member, {1, 2}, {6, 7}),
        proxy_peers=(lambda member: peers(member, {1, 4})) if has_proxies else None,
        data_users=lambda member: [peers(member, {2, 3}), peers(member, {4, 5})],
    )
    assert group == expected


def test_each_member_is_visited_once_in_a_fixed_order() -> None:
    """The managers list a group's volumes in the order of these visits."""
    visited = []

    def data_users(member: int) -> list[set[int]]:
        visited.append(member)
        return [{1, 4, 5}, {1, 2, 3}]

    find_group([1], network_peers=lambda _: {6}, proxy_peers=None, data_users=data_users)
    assert visited == [1, 3, 2, 5, 4, 6]


@pytest.mark.parametrize(("replicas", "limit", "expected"), [(3, 0, False), (3, 3, False), (3, 2, True)])
def test_only_a_limit_below_the_replicas_needs_several_hosts(replicas: int, limit: int, expected: bool) -> None:
    assert needs_several_hosts(replicas, limit) is expected
