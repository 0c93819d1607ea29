"""Protects a manager's data directory that an operator has put on a host in no swarm, in order to recover a swarm
from it.
"""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.system import strict_path
from pyswarm.daemon.state import Folders
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.meta import is_set_up


def refuse_data(folders: Folders) -> None:
    """Raises FailedPrecondition if this host holds a manager's Raft data. It is called on a host in no swarm,
    before that data could be overwritten.
    """
    if is_set_up(folders.raft, Disk()):
        raise FailedPrecondition(
            f"{folders.manager} holds a manager's data, and this host is in no swarm. To recover that swarm "
            "run 'pyswarm swarm init --force-new-cluster'; else move the directory away"
        )


@contextmanager
def put_aside(folder: Path) -> Iterator[None]:
    """Renames a folder for the duration of the block, so that a new folder can take its place. Deletes the old
    folder if the block succeeds, and restores it if the block fails.
    """
    aside = _aside(folder)
    folder.rename(aside)
    try:
        yield
    except BaseException:
        shutil.rmtree(folder, ignore_errors=True)
        aside.rename(folder)
        raise
    shutil.rmtree(aside, ignore_errors=True)


def finish_put_aside(folder: Path, *, done: bool) -> None:
    """Cleans up after a crash within ``put_aside``, which renames ``folder`` to ``NAME.before`` while a new folder
    takes its place. With ``done``, deletes the renamed old folder; otherwise moves it back in place of ``folder``.
    Does nothing if ``NAME.before`` does not exist.
    """
    aside = _aside(folder)
    if not strict_path.exists(aside):
        return
    shutil.rmtree(aside if done else folder, ignore_errors=True)
    if not done:
        aside.rename(folder)


def _aside(folder: Path) -> Path:
    return folder.with_name(folder.name + ".before")
