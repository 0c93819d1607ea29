"""Finds the problems with the backups of large data, such as a media library, for the status. Pure."""

from collections.abc import Iterator, Sequence
from datetime import datetime

from pyswarm.common.command_lines import command_line, option
from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.large_data import LargeBackups
from pyswarm.common.types.status import Problem, Severity
from pyswarm.common.values.sizes import human_size
from pyswarm.common.volumes.names import on_host
from pyswarm.common.volumes.settings import has_snapshots
from pyswarm.manager.consensus.state import View
from pyswarm.manager.volume_data.backups import defaults, large
from pyswarm.manager.volume_data.backups.keeping import redundancy
from pyswarm.manager.volume_data.backupstores.choice import stores_of

_DATABASE_GUIDE = "docs/guides/large-database.md"


def remedy_for(view: View, volume: Volume, obstacle: large.LargeObstacle) -> tuple[str, tuple[str, ...]]:
    """Returns what to do about an obstacle to the backups of large data, and the commands for it."""
    if obstacle.cause is large.Cause.OFF:
        remedy = "Turn large backups on. They go to another host, if a fifth of its disk stays free."
        return remedy, (_setting_command(LargeBackups.ON),)
    if obstacle.cause is large.Cause.DATABASE:
        ref = on_host(view.nodes.ref_of(volume.node_id), volume.spec.name)
        pause = [] if has_snapshots(volume.settings) else [option("--backup-max-pause", "5m")]
        remedy = (
            f"For PostgreSQL, schedule pg_basebackup as {_DATABASE_GUIDE} shows, which needs no pause. "
            "Or give the volume a backup schedule of its own, which has no such limit."
        )
        return remedy, (command_line("pyswarm volume update", ref, option("--backup-every", "1d"), *pause),)
    if obstacle.cause is large.Cause.NO_ROOM_FOR_COPY:
        return "Free that space.", ()
    if stores_of(view).stores:
        remedy = "Free that space, add a host with a larger disk, or agree to pay for large backups in S3."
        return remedy, (_setting_command(LargeBackups.S3),)
    return "Free that space, or add a host with a larger disk.", ()


def _setting_command(setting: LargeBackups) -> str:
    return command_line("pyswarm swarm update", option("--large-backups", setting.value))


def store_problems(view: View, volume: Volume, backups: Sequence[Backup], now: datetime) -> Iterator[Problem]:
    """Yields a warning if the volume's large data stays out of the swarm's S3 store because the user has not
    chosen yet, and one if no host has room for a second copy of its backups.
    """
    size_bytes = large.known_bytes(volume, backups)
    if not backups or not large.is_large(view, size_bytes):
        return
    stores, is_default = stores_of(view).stores, defaults.applies(view, volume, backups)
    if stores and is_default and large.setting(view) is LargeBackups.ON and not volume.settings.backup_to:
        yield _problem(
            view,
            volume,
            "s3",
            f"is not backed up to store {stores[0].name}",
            f"Its {human_size(size_bytes)} would cost money in S3, so they are backed up only to hosts, and would "
            "not survive the loss of all hosts.",
            "Agree to send large data to S3, or keep it on the hosts without this warning.",
            (_setting_command(LargeBackups.S3), _setting_command(LargeBackups.HOSTS)),
        )
    lack = redundancy.lack_for_large_copy(view, backups, now)
    if lack is not None and large.stored_obstacle(view, volume) is None:
        yield _problem(
            view,
            volume,
            "second-copy",
            "has its backups on only one host",
            f"For a second copy, {human_size(lack.missing_bytes)} more must be free on "
            f"{view.nodes.display_name(lack.node_id)}, as a fifth of the disk has to stay free.",
            "Free that space, or add a host with a larger disk.",
            (),
        )


def _problem(
    view: View, volume: Volume, aspect: str, what: str, cause: str, remedy: str, commands: tuple[str, ...]
) -> Problem:
    hostname = view.nodes.display_name(volume.node_id)
    return Problem(
        severity=Severity.WARNING,
        kind="backup",
        subject_id=volume.id,
        aspect=aspect,
        name=on_host(hostname, volume.spec.name),
        title=f"Volume {volume.spec.name} on {hostname} {what}",
        cause=cause,
        remedy=remedy,
        commands=commands,
    )
