"""The adapter of drbd-utils, against the output of version 9.22 on DRBD 8.4.11.

Both ends of the recordings were in one kernel: ``pyswarm-u1`` was the first primary, and ``pyswarm-u1b`` its peer.
"""

from pathlib import Path

import pytest

from pyswarm.agent.volumes.drbd.events import Resource, resource_name
from pyswarm.agent.volumes.drbd.tools import Drbd, metadata_bytes
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.system.programs import ProgramFailed
from pyswarm.common.types.synchronous import DrbdConnection, DrbdDisk, Role
from pyswarm.common.volumes.settings import GIB, MIB

FIRST, PEER = "pyswarm-u1", "pyswarm-u1b"
PRIMARY, SECONDARY = Role.PRIMARY, Role.SECONDARY
STANDALONE, CONNECTING, CONNECTED = DrbdConnection.STANDALONE, DrbdConnection.CONNECTING, DrbdConnection.CONNECTED


def _recorded(name: str) -> str:
    return (Path(__file__).parent / "recorded" / f"{name}.txt").read_text()


class Replayed(Drbd):
    """Each program answers with ``output``."""

    def __init__(self, output: str | ProgramFailed) -> None:
        super().__init__(self._answer)
        self._output = output
        self.commands: list[str] = []

    def is_loaded(self) -> bool:
        return True

    async def _answer(self, *argv: str) -> str:
        self.commands.append(" ".join(argv))
        if isinstance(self._output, ProgramFailed):
            raise self._output
        return self._output


@pytest.mark.parametrize(
    ("recording", "name", "expected"),
    [
        ("alone", FIRST, (PRIMARY, STANDALONE, DrbdDisk.UP_TO_DATE, DrbdDisk.OUTDATED, False)),
        ("alone", PEER, (Role.DOWN, STANDALONE, DrbdDisk.UNKNOWN, DrbdDisk.UNKNOWN, False)),
        ("resynchronizing", FIRST, (PRIMARY, CONNECTED, DrbdDisk.UP_TO_DATE, DrbdDisk.INCONSISTENT, False)),
        ("resynchronizing", PEER, (SECONDARY, CONNECTED, DrbdDisk.INCONSISTENT, DrbdDisk.UP_TO_DATE, False)),
        ("current", FIRST, (PRIMARY, CONNECTED, DrbdDisk.UP_TO_DATE, DrbdDisk.UP_TO_DATE, False)),
        ("continued", FIRST, (PRIMARY, CONNECTING, DrbdDisk.UP_TO_DATE, DrbdDisk.OUTDATED, False)),
        ("frozen", FIRST, (PRIMARY, CONNECTING, DrbdDisk.UP_TO_DATE, DrbdDisk.UNKNOWN, True)),
        ("frozen", PEER, (SECONDARY, STANDALONE, DrbdDisk.UP_TO_DATE, DrbdDisk.UNKNOWN, False)),
        ("lost", FIRST, (SECONDARY, STANDALONE, DrbdDisk.CONSISTENT, DrbdDisk.UNKNOWN, False)),
        ("promoted", PEER, (PRIMARY, STANDALONE, DrbdDisk.UP_TO_DATE, DrbdDisk.OUTDATED, False)),
        ("unfinished", "no-device", (SECONDARY, STANDALONE, DrbdDisk.DISKLESS, DrbdDisk.UNKNOWN, False)),
        ("unfinished", "no-disk", (SECONDARY, STANDALONE, DrbdDisk.DISKLESS, DrbdDisk.UNKNOWN, False)),
    ],
)
async def test_states(recording: str, name: str, expected: tuple[object, ...]) -> None:
    found = await Replayed(_recorded(recording)).read(name)
    assert (found.role, found.connection, found.disk, found.peer_disk, found.is_suspended) == expected


async def test_sizes_are_in_bytes() -> None:
    found = await Replayed(_recorded("resynchronizing")).read(FIRST)
    assert (found.minor, found.size_bytes) == (62000, 64 * MIB)
    assert MIB < found.out_of_sync_bytes <= 64 * MIB


async def test_a_failed_disk_is_not_detached_yet() -> None:
    assert (
        await Replayed(_recorded("frozen").replace(" disk:UpToDate", " disk:Failed")).read(FIRST)
    ).disk is DrbdDisk.UNKNOWN


async def test_no_resource_is_taken_for_down_because_output_is_missing() -> None:
    assert await Replayed("exists -\n").read(FIRST) == Resource()
    lines = _recorded("current").splitlines(keepends=True)
    for output in ("", "".join(lines[:-1]), "".join(line for line in lines if "exists resource" not in line)):
        with pytest.raises(FailedPrecondition, match="cannot be read"):
            await Replayed(output).read(FIRST)


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("change connection name:r0 peer-node-id:0 conn-name:peer connection:BrokenPipe role:Unknown\n", "r0"),
        ("call helper name:r0 peer-node-id:0 conn-name:peer helper:fence-peer\n", "r0"),
        ("exists -\n", ""),
    ],
)
def test_an_event_names_its_resource(line: str, name: str) -> None:
    assert resource_name(line) == name


async def test_a_connection_is_named_by_the_own_address_first() -> None:
    drbd = Replayed(_recorded("show"))
    await drbd.disconnect(FIRST)
    assert drbd.commands[1:] == ["drbdsetup disconnect ipv4:127.0.0.1:62000 ipv4:127.0.0.2:62000 --force"]
    alone = Replayed(_recorded("show-alone"))
    await alone.disconnect(FIRST)
    assert alone.commands[1:] == []


async def test_an_error_has_the_kernels_reason() -> None:
    with pytest.raises(
        ProgramFailed, match=r"^drbdsetup new-resource: Failure: .* minor exists in different resource$"
    ):
        await Replayed(ProgramFailed("", 10, _recorded("minor-taken"))).create(FIRST, 62000)


@pytest.mark.parametrize("size_bytes", [256 * MIB, 127 * GIB, 129 * GIB, 16 * 1024 * GIB])
def test_the_metadata_has_room_for_the_bitmap(size_bytes: int) -> None:
    assert metadata_bytes(size_bytes) > size_bytes // 4096 // 8 + 36 * 1024
