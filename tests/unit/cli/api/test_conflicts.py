"""Which failed updates are sent again."""

from unittest.mock import Mock

import pytest

from pyswarm.cli.api.conflicts import retry_on_conflict
from pyswarm.cli.shared.errors import DaemonError


@pytest.mark.parametrize(("code", "attempts"), [("update_out_of_sequence", 5), ("outcome_unknown", 1)])
def test_only_a_conflict_is_retried_and_not_forever(code: str, attempts: int) -> None:
    update = Mock(side_effect=DaemonError(500, "refused", code))
    with pytest.raises(DaemonError, match="refused"):
        retry_on_conflict(update)
    assert update.call_count == attempts
