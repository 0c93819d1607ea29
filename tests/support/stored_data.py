"""Reads everything that a host has stored into plain JSON.

The previous release runs this file as a script, so it imports only what that release has too.
"""

import json
import sys
from pathlib import Path
from typing import Any

import msgspec

from pyswarm.agent.tasks.db import TaskDB
from pyswarm.common.backups.swarm_file import decode_backup
from pyswarm.common.security.encrypted_backup import decrypt_backup
from pyswarm.manager.consensus.raft.saved import read_log
from pyswarm.manager.consensus.state.machine import Machine

PASSPHRASE = "only for tests"


def contents(directory: Path) -> Any:
    """Returns what is in ``raft/``, ``swarm.backup`` and ``tasks.db`` of a directory."""
    log = read_log(directory / "raft")
    assert log.state is not None, "there is no snapshot"
    assert log.commands, "there is nothing in the journal after the snapshot"
    backup = decode_backup(decrypt_backup((directory / "swarm.backup").read_bytes(), PASSPHRASE, "swarm.backup"))
    database = TaskDB(directory / "tasks.db")
    found = {
        "snapshot": _store(log.state, log.base),
        "snapshot and journal": _store(log.state, log.base, *log.commands),
        "backup": {"head": backup.head, **_store(backup.state, backup.head.index)},
        "task database": database.open(),
    }
    database.close()
    return json.loads(msgspec.json.encode(found))


def _store(snapshot: bytes, index: int, *commands: tuple[int, bytes]) -> dict[str, Any]:
    machine = Machine()
    machine.restore(snapshot, index)
    for at, command in commands:
        machine.apply(at, command)
    machine.validate()
    tables = {kind: table.copy() for kind, table in machine.view.tables.items()}
    return {"objects": {kind: table for kind, table in tables.items() if table}, "audit": list(machine.notes)}


if __name__ == "__main__":
    json.dump(contents(Path(sys.argv[1])), sys.stdout)
