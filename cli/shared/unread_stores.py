"""Words the warning that a recovery could not search all backup stores."""

from typing import Any

from pyswarm.common.text import abridged, escaped


def unread_store_warnings(plan: Any) -> list[str]:
    """Returns a list with one warning if a recovery, a failover or a restore was planned without some stores."""
    if names := plan.get("UnreadStores"):
        return [escaped(f"could not look for newer backups on {abridged(names)}")]
    return []
