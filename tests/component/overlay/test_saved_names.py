"""The file from which a restarted daemon answers names."""

import stat
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest
from support.agents import until
from support.vips import state
from support.virtual_clock import VirtualClock

from pyswarm.overlay.dns import saved
from pyswarm.overlay.dns.saved import SAVE_PAUSE_S, SavedNames

FIRST, SECOND = state("10.9.0.2", ending=()), state("10.9.0.3", ending=())


class Host:
    """A run directory, and the daemon that has saved the first state there."""

    def __init__(self, directory: Path) -> None:
        self.path, self.clock = directory / "saved-names", VirtualClock()
        self.names = self.next_daemon()

    def next_daemon(self, cluster_id: str = "swarm", node_id: str = "node") -> SavedNames:
        return SavedNames(self.path, cluster_id=cluster_id, node_id=node_id, clock=self.clock)

    def addrs(self) -> list[str] | None:
        found = self.next_daemon().read()
        return found and [endpoint.addr for endpoint in found.endpoints.values()]

    async def end_pause(self) -> None:
        await self.clock.advance(SAVE_PAUSE_S)
        await until(lambda: self.clock.sleepers, "the pause after a write")


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[Host]:
    made = Host(tmp_path)
    made.names.start()
    made.names.update(FIRST)
    await until(lambda: made.clock.sleepers, "the pause after a write")
    yield made
    await made.names.stop()


async def test_a_change_is_saved_after_a_pause_and_at_the_stop(host: Host) -> None:
    found = host.next_daemon().read()
    assert found is not None
    assert (found.services, found.endpoints) == (FIRST.services, FIRST.endpoints)
    assert stat.S_IMODE(host.path.stat().st_mode) == 0o600
    host.names.update(SECOND)
    await host.clock.advance(SAVE_PAUSE_S / 2)
    assert host.addrs() == ["10.9.0.2"]
    await host.end_pause()
    assert host.addrs() == ["10.9.0.3"]
    host.names.update(FIRST)
    await host.names.stop()
    assert host.addrs() == ["10.9.0.2"]


async def test_a_daemon_that_gets_no_state_leaves_the_file_to_the_next(host: Host) -> None:
    second = host.next_daemon()
    second.start()
    await second.stop()
    assert host.addrs() == ["10.9.0.2"]


async def test_the_file_serves_no_other_swarm_node_or_boot(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    assert host.next_daemon(cluster_id="other").read() is None
    assert host.next_daemon(node_id="joined-again").read() is None
    monkeypatch.setattr(saved, "read_boot_id", lambda: "the next boot")
    assert host.next_daemon().read() is None


async def test_a_node_that_has_left_saves_nothing(host: Host) -> None:
    await host.names.stop(for_good=True)
    host.names.update(SECOND)
    await host.names.stop()
    assert not host.path.exists()


async def test_a_damaged_or_foreign_file_counts_as_missing(host: Host) -> None:
    whole = host.path.read_bytes()
    for content in (b"", whole[:-1], b"\xff" * 100, msgspec.msgpack.encode({"owner": 10, "state": []})):
        host.path.write_bytes(content)
        assert host.addrs() is None
    host.path.unlink()
    host.path.mkdir()
    assert host.addrs() is None


async def test_a_file_that_cannot_be_updated_is_deleted_and_written_later(host: Host) -> None:
    obstacle = host.path.with_name(f"{host.path.name}.new")
    obstacle.mkdir()
    host.names.update(SECOND)
    await host.end_pause()
    assert host.addrs() is None
    obstacle.rmdir()
    await host.end_pause()
    assert host.addrs() == ["10.9.0.3"]
