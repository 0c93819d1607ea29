"""What the managers, the gateway and the client say about canaries, the replicas that get a new version before a
user promotes it. Pure. ``manager/tasks/orchestrator/transitions.py`` has the rules.
"""

from pyswarm.common.command_lines import command_line


def awaiting_text(count: int) -> str:
    """Returns ``1 canary awaits promotion`` or ``2 canaries await promotion``."""
    return "1 canary awaits promotion" if count == 1 else f"{count} canaries await promotion"


def promote_command(service_name: str) -> str:
    """Returns the command that gives the canaries' version to all replicas."""
    return command_line("pyswarm service promote", service_name)


def rollback_command(service_name: str) -> str:
    """Returns the command that gives the canaries the version of the other replicas."""
    return command_line("pyswarm service rollback", service_name)
