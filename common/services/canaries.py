"""What the managers, the gateway and the client say about canaries, the replicas that get a new version before it
is promoted. Pure. ``manager/tasks/orchestrator/transitions.py`` has the rules.
"""

from collections.abc import Mapping

from pyswarm.common.command_lines import command_line, option
from pyswarm.common.values.durations import go_duration, in_go_units, parse_duration

#: The service label that says for how long canaries must be ready before the leader promotes them.
PROMOTE_AFTER_LABEL = "pyswarm.update.promote-after"


def parse_promote_after(text: str) -> int:
    """Returns the nanoseconds in a value of the label ``pyswarm.update.promote-after``. Raises ValueError."""
    if (after_ns := parse_duration(in_go_units(text.strip()))) < 0:
        raise ValueError("duration cannot be negative")
    return after_ns


def promote_after_ns(labels: Mapping[str, str]) -> int:
    """Returns for how long the canaries of a service with these labels must be ready before the leader promotes
    them, or 0 if they wait for a user.
    """
    try:
        return parse_promote_after(labels.get(PROMOTE_AFTER_LABEL, "0"))
    except ValueError:
        return 0  # the previous release has stored the label unchecked


def awaiting_text(count: int) -> str:
    """Returns ``1 canary awaits promotion`` or ``2 canaries await promotion``."""
    return "1 canary awaits promotion" if count == 1 else f"{count} canaries await promotion"


def promotion_text(after_ns: int) -> str:
    """Returns the words that follow ``awaiting_text`` if the leader promotes the canaries after this time."""
    return f"which follows by itself after {go_duration(after_ns)} without a failure"


def promote_command(service_name: str, *, force: bool = False) -> str:
    """Returns the command that gives the canaries' version to all replicas."""
    return command_line("pyswarm service promote", *([option("--force")] if force else []), service_name)


def rollback_command(service_name: str) -> str:
    """Returns the command that gives the canaries the version of the other replicas."""
    return command_line("pyswarm service rollback", service_name)
