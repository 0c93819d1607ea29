"""Runs parts one after the other, as each needs a quiet machine, and records at which commit each has passed."""

import hashlib
import json
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from support.repository import git

INTERRUPTED = 128 + signal.SIGINT


class Pass(NamedTuple):
    """The last time that a part passed."""

    revision: str
    ended_at_s: float
    took_s: float


class Runner:
    """The parts of the checkout in ``root``, by their names and commands."""

    def __init__(self, root: Path, commands: Mapping[str, Sequence[str]]) -> None:
        self._root, self._commands = root, commands
        self._file = root / ".lab" / "test-long.json"

    def revision(self) -> str:
        """Returns the commit, followed by a checksum of the uncommitted changes if there are any."""
        commit = git("rev-parse", "HEAD", root=self._root)[:10]
        changed = git("diff", "HEAD", "--name-only", "--no-renames", "-z", root=self._root)
        changed += git("ls-files", "--others", "--exclude-standard", "-z", root=self._root)
        digest = hashlib.sha256()
        for name in sorted(changed.split("\0")[:-1]):
            path = self._root / name
            digest.update(repr((name, path.read_bytes() if path.is_file() else None)).encode())
        return f"{commit}+{digest.hexdigest()[:6]}" if changed else commit

    def due(self) -> list[str]:
        """Returns the parts that have not passed at this revision.

        The one whose last pass is oldest comes first, so that runs which are cut short reach all parts in turn.
        """
        passes, revision = self._passes(), self.revision()
        names = [name for name in self._commands if name not in passes or passes[name].revision != revision]
        return sorted(names, key=lambda name: passes[name].ended_at_s if name in passes else 0)

    def table(self) -> str:
        """Returns a row for each part."""
        passes, due = self._passes(), self.due()
        width = max(map(len, ["PART", *self._commands])) + 2
        rows = [f"{'PART':{width}}{'STATE':8}{'LAST PASSED AT':19}{'ON':12}TOOK"]
        for name in self._commands:
            last = "never"
            if (found := passes.get(name)) is not None:
                day = time.strftime("%Y-%m-%d", time.localtime(found.ended_at_s))
                last = f"{found.revision:19}{day:12}{found.took_s / 60:.0f} min"
            rows.append(f"{name:{width}}{'due' if name in due else 'passed':8}{last}")
        return "\n".join(rows)

    def run(self, names: Sequence[str]) -> int:
        """Runs parts, also after a failure, so that one run finds all that is broken. Returns the exit code."""
        failed = []
        for position, name in enumerate(names, 1):
            print(f"=== {name} ({position} of {len(names)})", flush=True)
            revision, began_s = self.revision(), time.monotonic()
            code = call(self._commands[name], self._root)
            if code == INTERRUPTED:
                print(f"=== {name} was interrupted: 'make test-long' goes on with what is due")
                return code
            passes = self._passes()
            if code:
                failed.append(name)
                if name in passes and passes[name].revision == revision:
                    del passes[name]
            elif self.revision() == revision:
                passes[name] = Pass(revision, time.time(), time.monotonic() - began_s)
            else:
                print(f"=== {name} stays due, because the checkout changed while it ran")
            self._store(passes)
        print(self.table())
        if failed:
            print(f"failed: {' '.join(failed)}")
        return 1 if failed else 0

    def _passes(self) -> dict[str, Pass]:
        stored = json.loads(self._file.read_text()) if self._file.exists() else {}
        return {name: Pass(**fields) for name, fields in stored.items()}

    def _store(self, passes: Mapping[str, Pass]) -> None:
        self._file.parent.mkdir(exist_ok=True)
        unfinished = self._file.with_suffix(".new")
        unfinished.write_text(json.dumps({name: each._asdict() for name, each in passes.items()}, indent=2) + "\n")
        unfinished.replace(self._file)


def call(command: Sequence[str], directory: Path) -> int:
    """Returns a command's exit code. After Ctrl-C, which reaches the command too, it may still remove its lab."""
    interrupts: list[int] = []
    before = signal.signal(signal.SIGINT, lambda number, _frame: interrupts.append(number))
    try:
        code = subprocess.call(command, cwd=directory)
    finally:
        signal.signal(signal.SIGINT, before)
    return INTERRUPTED if interrupts else code
