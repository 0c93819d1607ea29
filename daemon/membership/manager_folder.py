"""A manager's data directory on a host that is in no swarm."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from pyswarm.common.errors import FailedPrecondition
from pyswarm.daemon.state import Folders
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.meta import is_set_up


def refuse_data(folders: Folders) -> None:
    """Raises FailedPrecondition if somebody put a manager's data here, as this host is in no swarm."""
    if is_set_up(folders.raft, Disk()):
        raise FailedPrecondition(
            f"{folders.manager} holds a manager's data, and this host is in no swarm. To recover that swarm "
            "run 'pyswarm swarm init --force-new-cluster'; else move the directory away"
        )


@contextmanager
def put_aside(folder: Path) -> Iterator[None]:
    """Moves a folder aside. Deletes it afterwards, or moves it back after a failure."""
    aside = _aside(folder)
    folder.rename(aside)
    try:
        yield
    except BaseException:
        shutil.rmtree(folder, ignore_errors=True)
        aside.rename(folder)
        raise
    shutil.rmtree(aside, ignore_errors=True)


def settle(folder: Path, *, done: bool) -> None:
    """Finishes what a crash within ``put_aside`` interrupted."""
    aside = _aside(folder)
    if not aside.exists():
        return
    shutil.rmtree(aside if done else folder, ignore_errors=True)
    if not done:
        aside.rename(folder)


def _aside(folder: Path) -> Path:
    return folder.with_name(folder.name + ".before")
