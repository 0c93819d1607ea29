"""Nothing is deleted early unless that helps."""

import pytest

from pyswarm.common.nodes.early_deletion import enough_for


@pytest.mark.parametrize(
    ("lack", "sizes", "deleted"),
    [
        (0, [500], []),
        (1, [7], []),
        (900, [40, 50], []),
        (900, [7, 60, 60], [1, 2]),
        (1, [60, 60, 60], [0, 1]),
        (300, [200, 500, 500], [1]),
        (900, [5] * 23, list(range(2, 23))),
    ],
)
def test_what_goes_if_100_is_noticeable(lack: int, sizes: list[int], deleted: list[int]) -> None:
    assert enough_for(lack, dict(enumerate(sizes)), 100) == deleted
