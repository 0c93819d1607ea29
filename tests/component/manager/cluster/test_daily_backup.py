"""The daily backup through the API of a real manager, and what the leader tells the nodes about such backups."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.bare_agent import BareAgent, dispatching
from support.user_api import UserApi, serving_users

from pyswarm.common.backups.swarm_file import Head, SwarmBackupFile, encode_backup
from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.nodes.control import InitOptions
from pyswarm.common.security.encrypted_backup import decrypt_backup, encryption_header_of
from pyswarm.proto.control.client import ControlClient
from pyswarm.proto.v1 import dispatcher_pb2 as pb

pytestmark = pytest.mark.slow

HEAD = Head(cluster_id="c1", release="0.9.0", made_at_s=0.0, index=1, term=1, generation=0, state_bytes=6)
CLEAR = encode_backup(SwarmBackupFile(HEAD, b"secret"))
ADVICE = "pyswarm backup key"


@pytest.fixture
async def api(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[UserApi]:
    async def read_backup(_client: ControlClient) -> AsyncIterator[bytes]:
        yield CLEAR

    monkeypatch.setattr(ControlClient, "read_backup", read_backup)
    async with serving_users(tmp_path) as serving:
        yield serving


async def test_the_daily_backup_is_encrypted_from_the_moment_that_the_key_has_been_shown(
    api: UserApi, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (directory := tmp_path / "daily").mkdir()
    code, made, warning = await api.pyswarm("swarm", "backup", "--daily", str(directory))
    assert (code, Path(made.strip()).read_bytes(), ADVICE in warning) == (0, CLEAR, True)
    assert api.rig.node.daily_directory == str(directory)
    assert ADVICE in (await api.pyswarm("status"))[1]
    older = Path(made.strip()).rename(directory / "swarm-20200101-030000.backup")

    (key := tmp_path / "recovery.key").write_text((await api.pyswarm("backup", "key", "-q"))[1])
    assert ADVICE not in (await api.pyswarm("status"))[1]
    code, made, warning = await api.pyswarm("swarm", "backup", "--daily", str(directory))
    assert (code, "you need the recovery key" in warning) == (0, True)
    for file in (older, Path(made.strip())):
        assert b"secret" not in file.read_bytes()
        assert decrypt_backup(file.read_bytes(), key.read_text().strip()) == CLEAR

    received = []

    async def restore_without_key(backup: bytes, _options: InitOptions) -> str:
        received.append(backup)
        raise InvalidArgument("the host has no key", ErrorCause.NEEDS_KEY)

    monkeypatch.setattr(api.rig.node, "restore", restore_without_key)
    assert "in a file that --recovery-key-file names" in (await api.pyswarm("swarm", "restore", str(older)))[2]
    await api.pyswarm("swarm", "restore", "--recovery-key-file", str(key), str(older))
    assert received == [older.read_bytes(), CLEAR]


async def test_a_backup_that_the_user_makes_is_encrypted_too(api: UserApi, tmp_path: Path) -> None:
    file, passphrase = tmp_path / "swarm.backup", tmp_path / "passphrase"

    async def back_up(*options: str) -> str:
        code, made, said = await api.pyswarm("swarm", "backup", *options, str(file))
        assert (code, made) == (0, f"{file}\n")
        return said

    assert "in clear text" in await back_up()
    assert file.read_bytes() == CLEAR

    key = (await api.pyswarm("backup", "key", "-q"))[1].strip()
    assert "you need the recovery key" in await back_up()
    assert b"secret" not in file.read_bytes()
    assert decrypt_backup(file.read_bytes(), key) == CLEAR
    header = encryption_header_of(file.read_bytes())
    assert header is not None
    assert header.cluster_id == "c1"

    passphrase.write_text("correct horse")
    assert "you need the passphrase" in await back_up("--passphrase-file", str(passphrase))
    assert decrypt_backup(file.read_bytes(), "correct horse") == CLEAR


async def test_a_node_hears_only_of_the_backup_of_another_manager_that_is_connected() -> None:
    async def report_backup(agent: BareAgent) -> None:
        await agent.stub.Heartbeat(pb.HeartbeatRequest(session_id=agent.session_id, has_daily_backup=True))

    async def wait_for(agent: BareAgent, is_elsewhere: bool) -> None:
        while (await agent.message()).daily_backup_elsewhere != is_elsewhere:
            pass

    async with dispatching(30.0) as cluster:
        manager = BareAgent(cluster, cluster.managers[0].identity)
        worker = BareAgent(cluster, await cluster.add_worker())
        await worker.open()
        await report_backup(worker)
        assert not (await manager.open("m1")).daily_backup_elsewhere
        await report_backup(manager)
        await wait_for(worker, True)
        manager.session.cancel()
        await wait_for(worker, False)
        for agent in (manager, worker):
            await agent.channel.close()
