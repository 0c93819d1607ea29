"""The file format of backups: it stays readable, and other files are refused with the reason."""

from datetime import UTC, datetime
from pathlib import Path

import pytest

from pyswarm.cli.commands.swarm.backup import name_at, outdated
from pyswarm.common.backups.swarm_file import Head, SwarmBackupFile, decode_backup, encode_backup
from pyswarm.common.errors import InvalidArgument
from pyswarm.manager.consensus.state.machine import Machine

GOLDEN = Path(__file__).parents[3] / "golden" / "state"
STATE = bytes.fromhex((GOLDEN / "snapshot_v1.hex").read_text())
HEAD = Head(
    cluster_id="c1",
    release="0.1.0",
    made_at_s=1_750_000_000.5,
    index=9,
    term=3,
    generation=1,
    state_bytes=len(STATE),
)


def test_the_file_format_of_backups_has_not_changed() -> None:
    """Fails when the file format changes. Then FORMAT must change too."""
    golden = bytes.fromhex((GOLDEN / "backup_v1.hex").read_text())
    assert encode_backup(SwarmBackupFile(HEAD, STATE)) == golden
    backup = decode_backup(golden)
    assert backup.head == HEAD
    machine = Machine()
    machine.restore(backup.state, backup.head.index)
    assert len(machine.view.services) > 0


WHOLE = encode_backup(SwarmBackupFile(HEAD, STATE))


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (b"", "f is empty"),
        (b"PK\x03\x04 something else", "f is not a backup of a swarm"),
        (b"PSWM", "f is not a backup of a swarm"),
        (WHOLE[:9], "f is cut off"),
        (WHOLE[:40], "f is cut off"),
        (WHOLE[:-1], f"f is cut off: it has {len(WHOLE) - 1} of {len(WHOLE)} bytes"),
        (WHOLE + b"\n", "f is corrupt"),
        (WHOLE[:-50] + b"?" + WHOLE[-49:], "f is corrupt: its checksum is wrong"),
        (b"PSWMBAK3" + WHOLE[8:], "f has format 3, and this release reads up to 2: a newer release"),
        (b"PSWMBAK2" + WHOLE[8:], "f is encrypted"),
    ],
)
def test_a_file_that_is_no_complete_backup_is_refused_with_the_cause(content: bytes, said: str) -> None:
    with pytest.raises(InvalidArgument, match=said):
        decode_backup(content, "f")


def test_a_backup_with_any_changed_byte_is_refused() -> None:
    for at in range(len(WHOLE)):
        with pytest.raises(InvalidArgument):
            decode_backup(WHOLE[:at] + bytes([WHOLE[at] ^ 1]) + WHOLE[at + 1 :])


def test_only_old_backups_are_removed_from_a_folder() -> None:
    names = [name_at(datetime(2026, 1, day, 3, 0, 0, tzinfo=UTC)) for day in (1, 2, 3, 10)]
    others = ["notes.txt", "swarm.backup", f"{names[0]}.new"]
    assert outdated([*others, *reversed(names)], names[-1], 2) == names[:2]
    assert outdated([*others, *names], names[-1], 7) == []
    # The clock was ahead when the last two were made.
    assert outdated(names, names[1], 2) == []
    assert outdated(names, names[1], 1) == names[:1]
