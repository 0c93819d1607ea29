"""Words the warning that a recovery could not search all backup stores."""

from collections.abc import Iterable
from typing import Any

from pyswarm.cli.shared.messages import warn_last
from pyswarm.common.text import abridged, escaped


def unread_store_warnings(plan: Any) -> list[str]:
    """Returns a list with one warning if a recovery, a failover or a restore was planned without some stores."""
    if names := plan.get("UnreadStores"):
        return [escaped(f"could not look for newer backups on {abridged(names)}")]
    return []


def repeat_last(warnings: Iterable[str]) -> None:
    """Repeats a plan's warnings in the last lines. They need other words, as a command prints each text once."""
    warn_last(f"the plan {warning}" for warning in warnings)
