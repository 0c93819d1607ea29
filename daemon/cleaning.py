"""Implements ``pyswarmd --clean``, which removes what pyswarm created on a host, even if the host never left its
swarm.
"""

import asyncio
import contextlib
import os
import shutil
from pathlib import Path

from pyswarm.agent.engine import DockerEngine, EngineUnavailable
from pyswarm.agent.leftovers import remove_leftovers
from pyswarm.agent.secrets.files import remove_leftover_files
from pyswarm.agent.volumes.local.trash import warning_of_kept_volumes
from pyswarm.agent.volumes.local.trash_volume import remove_empty_trash
from pyswarm.common.backupstores.daily_backups import DailyBackups
from pyswarm.common.errors import FailedPrecondition, Unavailable
from pyswarm.common.system import strict_path
from pyswarm.common.system.file_lock import take_lock
from pyswarm.daemon.containersocket import end_keeper
from pyswarm.daemon.state import Folders, load_membership
from pyswarm.overlay.api import give_back_host, remove_leftover_bridges

_LOCK_LIMIT_S = 1.0


async def clean(folders: Folders, volumes_dir: Path, engine_url: str, *, force: bool) -> list[str]:
    """Removes what pyswarm made on this host, except images, volumes and backups, and restores the host's network
    settings. Returns warnings of what stays: deleted volumes in the trash, and readable daily backups.

    Raises FailedPrecondition while a daemon runs. Without ``force``, also raises it on a manager or a host that
    has a manager's data, as that may be the only copy of the swarm's state. If the engine is installed but does
    not answer, removes everything else and raises Unavailable.
    """
    folders.create()
    lock = await _stopped_daemons_lock(folders)
    try:
        if not force:
            _refuse_manager(folders)
        warnings = _clean_daily_backups(folders, volumes_dir)
        unanswered, warning = await _clean_engine(engine_url, folders.run)
        await asyncio.to_thread(remove_leftover_files, folders.run)
        await give_back_host()
        end_keeper(folders.containers_socket)
        folders.forget_membership()
        folders.former_nodes.unlink(missing_ok=True)
        shutil.rmtree(folders.run, ignore_errors=True)
        (folders.data / "lock").unlink(missing_ok=True)
        with contextlib.suppress(OSError):  # keeps what others put there
            folders.data.rmdir()
    finally:
        os.close(lock)
    if unanswered:
        raise Unavailable(
            f"containers and networks of pyswarm may be left: {unanswered}. Start the engine, and run this again"
        )
    return [text for text in (warning, *warnings) if text]


def _clean_daily_backups(folders: Folders, volumes_dir: Path) -> list[str]:
    """Removes what opens the host's daily backups where another manager has a backup, and returns warnings, which
    may be empty texts.
    """
    try:
        return [backups.uninstall() for backups in DailyBackups.of_all_swarms(folders.data, volumes_dir)]
    except OSError as exc:
        raise FailedPrecondition(f"cannot clean up the daily backups: {exc.filename}: {exc.strerror}") from exc


async def _stopped_daemons_lock(folders: Folders) -> int:
    """Takes the lock file that a running ``pyswarmd`` holds, and returns its file descriptor. Raises
    FailedPrecondition if a daemon runs.
    """
    try:
        return await take_lock(folders.data / "lock", "pyswarmd", _LOCK_LIMIT_S)
    except Unavailable as exc:
        raise FailedPrecondition("pyswarmd runs on this host: stop it first ('systemctl stop pyswarmd')") from exc


def _refuse_manager(folders: Folders) -> None:
    membership = load_membership(folders)
    # A manager's folder on a host in no swarm was put there by an operator who wants to recover the swarm.
    if strict_path.exists(folders.raft) or (membership is not None and membership.role == "manager"):
        raise FailedPrecondition(
            "this host is a manager of a swarm, whose state may be lost with it: run 'pyswarm swarm leave' while "
            "pyswarmd runs, or add --force"
        )


async def _clean_engine(engine_url: str, run_dir: Path) -> tuple[str, str]:
    """Removes pyswarm's containers and networks, and an empty trash, from the Docker Engine. Returns the error's
    text if the engine is installed but does not answer, and the warning of a trash that is not empty. Either may
    be an empty text.
    """
    engine = DockerEngine(engine_url)
    try:
        await remove_leftovers(engine, run_dir)
        return "", warning_of_kept_volumes(await remove_empty_trash(engine))
    except EngineUnavailable as exc:
        if shutil.which("dockerd") is not None:
            return str(exc), ""
        # Docker is uninstalled, so no engine will remove the bridges or create them again.
        await remove_leftover_bridges()
        return "", ""
    finally:
        await engine.close()
