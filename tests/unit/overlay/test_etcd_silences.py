"""When a member of etcd counts as lost."""

from pyswarm.overlay.etcd.admin import ListedMember
from pyswarm.overlay.etcd.controller import MemberDowntimes


def test_a_node_that_is_added_again_at_its_old_address_has_time_to_start() -> None:
    """Otherwise it would be removed at once, each time."""
    silences = MemberDowntimes()
    former, present = (ListedMember(number, "", ("https://192.0.2.3:2380",), learner=True) for number in (1, 2))
    assert silences.of(former, 10.0, healthy=True) == 0
    assert silences.of(former, 11.0, healthy=False) == 0
    assert silences.of(former, 100.0, healthy=False) == 89
    assert silences.of(present, 101.0, healthy=False) == 0
    assert silences.of(present, 104.0, healthy=False) == 3
    assert silences.of(present, 105.0, healthy=True) == 0
    assert silences.of(present, 106.0, healthy=False) == 0
