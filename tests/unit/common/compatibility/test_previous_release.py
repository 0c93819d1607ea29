"""Which hosts may share a swarm with this release."""

import pytest

from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import NodeDescription

H3 = NodeDescription(hostname="h3")


@pytest.mark.parametrize(
    ("described", "release", "commits"),
    [(H3, "0.1", ["5542d402", "a8691a2c"]), (with_format(H3, 9), "0.9", ["a8691a2c"])],
)
def test_an_older_host_is_sent_through_each_later_release(
    described: NodeDescription, release: str, commits: list[str]
) -> None:
    with pytest.raises(FailedPrecondition, match=f"^h3 runs pyswarm {release}: ") as refusal:
        previous_release.require_supported_node(described)
    assert str(refusal.value).split("'")[1::2] == [
        f"git checkout {commit} && deploy/install.sh --upgrade" for commit in commits
    ]


@pytest.mark.parametrize(("number", "is_upgraded"), [(10, False), (11, True), (12, True)])
def test_a_host_of_the_previous_release_or_a_later_one_is_accepted(number: int, is_upgraded: bool) -> None:
    previous_release.require_supported_node(with_format(H3, number))
    assert previous_release.runs_this_release(with_format(H3, number)) is is_upgraded


def test_a_node_that_has_never_reported_is_not_asked_for_anything_new() -> None:
    assert not previous_release.runs_this_release(H3)
