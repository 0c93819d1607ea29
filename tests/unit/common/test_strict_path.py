"""A disk error is raised, and is never taken for a missing file."""

import os
import stat
from collections.abc import Callable
from pathlib import Path

import pytest
from support.disk_errors import failing_lookups

from pyswarm.common.backupstores.disk import DiskStore
from pyswarm.common.errors import PyswarmError
from pyswarm.common.system import strict_path
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.meta import is_set_up
from pyswarm.overlay.wireguard.keys import WireguardKeys

#: Each check, with the function of the standard library that answers the same on a good disk.
CHECKS = {
    strict_path.exists: os.path.exists,
    strict_path.lexists: os.path.lexists,
    strict_path.is_dir: os.path.isdir,
    strict_path.is_file: os.path.isfile,
    strict_path.is_socket: Path.is_socket,
    strict_path.is_symlink: os.path.islink,
    strict_path.is_mount: os.path.ismount,
}


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    (tmp_path / "directory").mkdir()
    (tmp_path / "directory" / ".file").write_text("row")
    os.mknod(tmp_path / "socket", stat.S_IFSOCK)
    for name, target in (("link", "directory"), ("broken", "missing"), ("root", "/")):
        (tmp_path / name).symlink_to(target)
    return tmp_path


@pytest.mark.parametrize("check", CHECKS)
def test_a_good_disk_gets_the_usual_answers(check: Callable[[Path], bool], tree: Path) -> None:
    names = ("directory", "link/.file", "link/.file/below", "socket", "link", "broken", "root", "no", "/", "/proc")
    assert [check(tree / name) for name in names] == [CHECKS[check](tree / name) for name in names]


def test_a_missing_directory_has_no_entries(tree: Path) -> None:
    assert strict_path.children(tree, "*k*") == [tree / "broken", tree / "link", tree / "socket"]
    assert strict_path.children(tree / "directory") == [tree / "directory" / ".file"]
    assert strict_path.children(tree / "missing") == list(strict_path.walk(tree / "missing")) == []
    assert strict_path.nearest_existing(tree / "missing" / "below") == tree


@pytest.mark.parametrize("look", [*CHECKS, strict_path.children, strict_path.nearest_existing])
def test_a_disk_error_is_raised(look: Callable[[Path], object], tree: Path) -> None:
    with failing_lookups(lambda path: path.endswith("/directory")), pytest.raises(OSError, match="Input/output"):
        look(tree / "directory")


def test_a_backup_store_does_not_list_only_what_it_can_read(tree: Path) -> None:
    store = DiskStore(tree, "h1", lambda: 0)
    assert store.sizes("") == {"directory/.file": 3}
    with failing_lookups(lambda path: path.endswith("/directory")), pytest.raises(PyswarmError):
        store.sizes("")


def test_a_managers_folder_that_cannot_be_read_is_not_new(tmp_path: Path) -> None:
    with (
        failing_lookups(lambda path: path.startswith(str(tmp_path))),
        pytest.raises(OSError, match="Input/output"),
    ):
        is_set_up(tmp_path, Disk())


def test_a_key_that_cannot_be_read_is_not_replaced(tmp_path: Path) -> None:
    file = tmp_path / "keys"
    WireguardKeys(file)
    key = file.read_bytes()
    with failing_lookups(lambda path: path == str(file)), pytest.raises(OSError, match="Input/output"):
        WireguardKeys(file)
    assert file.read_bytes() == key
