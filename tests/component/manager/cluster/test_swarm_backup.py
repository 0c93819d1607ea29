"""``pyswarm swarm backup`` and ``restore`` through the API, with a fake backup."""

import asyncio
import os
import stat
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.gateway_fakes import FakeControl, Rig, run, running_gateway

from pyswarm.common.backups.swarm_file import Head, SwarmBackupFile, encode_backup
from pyswarm.common.errors import Leaderless, Unavailable
from pyswarm.common.types import User

pytestmark = pytest.mark.slow

STATE = b"s" * 3_000_000
HEAD = Head(cluster_id="c1", release="0.1.0", made_at_s=0.0, index=1, term=1, generation=0, state_bytes=len(STATE))
WHOLE = encode_backup(SwarmBackupFile(HEAD, STATE))


@pytest.fixture
async def rig(tmp_path: Path) -> AsyncIterator[Rig]:
    """A gateway with a manager that has this backup."""
    async with running_gateway(tmp_path) as rig:
        rig.node.become("manager")
        rig.control.backup = [WHOLE]
        yield rig


async def pyswarm(rig: Rig, *argv: str) -> tuple[int, str, str]:
    """Runs the command; returns its exit code, output and errors."""
    return await run("pyswarm", "--host", rig.host, "swarm", *argv)


async def test_only_the_owner_can_read_a_backup(rig: Rig, tmp_path: Path) -> None:
    path = tmp_path / "swarm.backup"
    path.write_text("an older one")
    assert (await pyswarm(rig, "backup", str(path)))[:2] == (0, f"{path}\n")
    assert path.read_bytes() == WHOLE
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


async def test_a_backup_can_be_written_through_a_link_or_into_a_pipe(rig: Rig, tmp_path: Path) -> None:
    link, path, pipe = tmp_path / "latest", tmp_path / "swarm.backup", tmp_path / "pipe"
    link.symlink_to(path)
    assert (await pyswarm(rig, "backup", str(link)))[0] == 0
    assert (link.is_symlink(), path.read_bytes()) == (True, WHOLE)
    os.mkfifo(pipe)
    rig.control.backup = [WHOLE]
    reading = asyncio.ensure_future(asyncio.to_thread(pipe.read_bytes))
    assert (await pyswarm(rig, "backup", str(pipe)))[0] == 0
    assert (pipe.is_fifo(), await reading) == (True, WHOLE)


async def test_a_folder_keeps_only_the_wanted_number_of_backups(rig: Rig, tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    folder.mkdir()
    for day in range(1, 9):
        (folder / f"swarm-2020010{day}-030000.backup").touch()
    (folder / "notes").touch()
    code, made, _ = await pyswarm(rig, "backup", "--keep", "2", str(folder))
    assert code == 0
    left = {"notes", "swarm-20200108-030000.backup", Path(made.strip()).name}
    assert {each.name for each in folder.iterdir()} == left


async def test_a_backup_waits_for_an_election_and_leaves_no_incomplete_file(rig: Rig, tmp_path: Path) -> None:
    path = tmp_path / "swarm.backup"
    rig.control.backup = [Unavailable("an election"), WHOLE]
    assert (await pyswarm(rig, "backup", str(path)))[0] == 0
    path.unlink()
    rig.control.backup = [WHOLE[:2_000_000], Unavailable("the leader is gone")]
    code, _, error = await pyswarm(rig, "backup", str(path))
    assert (code, len(error.splitlines())) == (1, 1)
    rig.control.backup = [Leaderless("nobody leads")] * 100
    code, _, error = await pyswarm(rig, "backup", str(path))
    assert (code, error) == (1, "Error response from daemon: nobody leads\n")
    assert not path.exists()


@pytest.mark.parametrize(
    ("argv", "said"),
    [
        (["backup", "--keep", "7", "nowhere"], "--keep needs a directory, and nowhere is not one"),
        (["backup", "/nowhere/file"], "cannot write /nowhere/file"),
        (["restore", "/nowhere/file"], "cannot read /nowhere/file: No such file or directory"),
        (["restore", "/etc/hostname"], "/etc/hostname is not a backup of a swarm"),
    ],
)
async def test_errors_of_backup_and_restore_have_one_line(rig: Rig, argv: list[str], said: str) -> None:
    code, _, error = await pyswarm(rig, *argv)
    assert code
    assert error.startswith(f"Error: {said}")
    assert len(error.splitlines()) == 1


async def test_a_swarm_is_restored_from_a_file(rig: Rig, tmp_path: Path) -> None:
    path = tmp_path / "swarm.backup"
    path.write_bytes(WHOLE)
    await rig.node.leave(force=True)
    code, shown, _ = await pyswarm(rig, "restore", "--advertise-addr", "192.0.2.7", str(path))
    assert code == 0
    ((content, options),) = rig.node.restored
    assert (content, options.advertise_addr) == (WHOLE, "192.0.2.7")
    assert "is its only manager" in shown
    assert "pyswarm swarm join --token" in shown
    assert "users" not in shown


async def test_a_restore_lists_the_users_that_it_brings_back(
    rig: Rig, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def users(_control: FakeControl) -> list[User]:
        return [User(name="ann", role="operator", stacks=("shop",), certificate="c1")]

    path = tmp_path / "swarm.backup"
    path.write_bytes(WHOLE)
    monkeypatch.setattr(FakeControl, "list_users", users)
    code, shown, _ = await pyswarm(rig, "restore", str(path))
    listed = shown.partition("These users were restored")[2].splitlines()
    assert (code, listed[3].split()[:3]) == (0, ["ann", "operator", "shop"])
    assert "pyswarm user rm" in listed[-1]


async def test_a_backup_with_a_passphrase_opens_with_nothing_else(rig: Rig, tmp_path: Path) -> None:
    path, right, wrong = tmp_path / "swarm.backup", tmp_path / "right", tmp_path / "wrong"
    right.write_text("correct horse\n")
    wrong.write_text("battery staple\n")
    assert (await pyswarm(rig, "backup", "--passphrase-file", str(right), str(path)))[0] == 0
    assert STATE[:100] not in path.read_bytes()
    await rig.node.leave(force=True)
    for argv, said in (
        (["restore", str(path)], "is encrypted: it needs its passphrase of 20"),
        (["restore", "--passphrase-file", str(wrong), str(path)], "that is not its passphrase, or it is corrupt"),
    ):
        code, _, error = await pyswarm(rig, *argv)
        assert (code, said in error, len(error.splitlines())) == (1, True, 1), error
    assert (await pyswarm(rig, "restore", "--passphrase-file", str(right), str(path)))[0] == 0
    assert [content for content, _ in rig.node.restored] == [WHOLE]


async def test_a_passphrase_is_the_same_in_every_locale(rig: Rig, tmp_path: Path) -> None:
    path, passphrase = tmp_path / "swarm.backup", tmp_path / "passphrase"
    passphrase.write_text("Käsekuchen\n", "utf-8")
    program = str(Path(sys.executable).with_name("pyswarm"))  # in a process that has the locale from its start
    argv = (program, "--host", rig.host, "swarm", "backup", "--passphrase-file", str(passphrase), str(path))
    made = await run(*argv, LC_ALL="C", PYTHONUTF8="0", PYTHONCOERCECLOCALE="0")
    assert made[:2] == (0, f"{path}\n")
    await rig.node.leave(force=True)
    assert (await pyswarm(rig, "restore", "--passphrase-file", str(passphrase), str(path)))[0] == 0


async def test_a_backup_of_a_swarm_that_locks_its_managers_needs_its_unlock_key(rig: Rig, tmp_path: Path) -> None:
    path, key = tmp_path / "swarm.backup", tmp_path / "key"
    assert (await pyswarm(rig, "update", "--autolock"))[0] == 0
    key.write_text((await pyswarm(rig, "unlock-key", "-q"))[1])
    assert "you need the unlock key" in (await pyswarm(rig, "backup", str(path)))[2]
    assert STATE[:100] not in path.read_bytes()
    await rig.node.leave(force=True)
    assert "it needs its unlock key of 20" in (await pyswarm(rig, "restore", str(path)))[2]
    assert (await pyswarm(rig, "restore", "--passphrase-file", str(key), str(path)))[0] == 0
    assert [content for content, _ in rig.node.restored] == [WHOLE]
