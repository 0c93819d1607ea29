"""The dashboard's numbered events."""

from contextlib import closing
from pathlib import Path

from pyswarm.cli.api.client import Client
from pyswarm.cli.dashboard.changes import RecentEvents


def test_a_number_beyond_all_events_gets_none(tmp_path: Path) -> None:
    with closing(RecentEvents(Client(f"unix://{tmp_path}/s").host)) as changes:
        assert changes.since(10**30, 0.0) == {"Next": 0, "Events": [], "Missed": False}
