"""Words why a volume stays, for the agent, the managers and the client alike. Pure."""

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.volumes.names import on_host


def trash_cannot_keep(name: str, hostname: str) -> str:
    """Returns the message for a volume that stays, because the trash would not keep it as announced."""
    purge = quoted_command("pyswarm volume rm --purge", on_host(hostname, name))
    return (
        f"volume {name} stays, because the trash of {hostname} can no longer keep it: {purge} deletes it for good"
    )


def name_taken_by_other(name: str, hostname: str) -> str:
    """Returns the message for a copy that is set aside, and under whose name the engine has another volume."""
    return (
        f"another volume on {hostname} has taken the name of the copy {name}: remove that volume "
        f"with {quoted_command('docker volume rm', name)} on the engine's own socket, which keeps the copy"
    )
