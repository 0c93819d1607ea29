"""Runs parts one after the other, as each needs a quiet machine, and records with which inputs each has passed."""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from long.inputs import PASSES_FILE, Checkout

INTERRUPTED = 128 + signal.SIGINT
#: The variables that choose among a part's tests, or change what the tests do. A run with any of them is no pass.
OPTIONS = (
    "EAGER",
    "ENDURANCE_SECONDS",
    "LIBRARY_MB",
    "PYSWARM_LAB_DAEMON",
    "PYSWARM_MACHINE_EXAMPLES",
    "PYSWARM_PARITY_ENGINE",
    "PYSWARM_PARITY_LAB",
    "PYSWARM_SEEDS",
    "PYSWARM_TEST_BUSY_LOOPS",
    "PYTEST_ADDOPTS",
    "STEPS",
)


class Part(NamedTuple):
    """A command that runs in the repository's root, and the test files or programs that it runs."""

    command: Sequence[str]
    files: Sequence[str]


class Pass(NamedTuple):
    """The last time that a part passed."""

    inputs_hash: str
    ended_at: str
    minutes: float


class Runner:
    """The parts of the checkout in ``root``, by their names."""

    def __init__(self, root: Path, parts: Mapping[str, Part]) -> None:
        self._root, self._parts = root, parts
        self._file = root / PASSES_FILE

    def due(self) -> list[str]:
        """Returns the parts that have not passed with their present inputs.

        The part whose last pass is oldest comes first, so that runs which are cut short reach all parts in turn.
        """
        passes, hashes = self._passes(), self._hashes(list(self._parts))
        names = [name for name in self._parts if name not in passes or passes[name].inputs_hash != hashes[name]]
        return sorted(names, key=lambda name: passes[name].ended_at if name in passes else "")

    def table(self) -> str:
        """Returns a row for each part, and the sum of the minutes."""
        passes, due = self._passes(), self.due()
        width = max(map(len, ["PART", *self._parts])) + 2
        rows = [f"{'PART':{width}}{'STATE':8}{'LAST PASSED':13}MINUTES"]
        for name in self._parts:
            last = "never"
            if (found := passes.get(name)) is not None:
                last = f"{found.ended_at.partition('T')[0]:13}{found.minutes:.1f}"
            rows.append(f"{name:{width}}{'due' if name in due else 'passed':8}{last}")
        minutes = sum(found.minutes for found in passes.values())
        rows.append(f"{len(due)} of {len(self._parts)} parts are due. These passes took {minutes:.0f} minutes.")
        return "\n".join(rows)

    def run(self, names: Sequence[str]) -> int:
        """Runs parts, also after a failure, so that one run finds all that is broken. Returns the exit code."""
        failed = []
        if options := [name for name in OPTIONS if os.environ.get(name)]:
            print(f"=== no pass is recorded: unset {' and '.join(options)} for a whole run", flush=True)
        for position, name in enumerate(names, 1):
            print(f"=== {name} ({position} of {len(names)})", flush=True)
            inputs_hash, began_s = self._hashes([name])[name], time.monotonic()
            code = call(self._parts[name].command, self._root)
            if code == INTERRUPTED:
                print(f"=== {name} was interrupted: 'make test-long' goes on with what is due")
                return code
            minutes = round((time.monotonic() - began_s) / 60, 1)
            print(f"=== {name} {'failed' if code else 'passed'} after {minutes} minutes", flush=True)
            passes = self._passes()
            if code:
                failed.append(name)
                if name in passes and passes[name].inputs_hash == inputs_hash:
                    del passes[name]
            elif self._hashes([name])[name] != inputs_hash:
                print(f"=== {name} stays due, because its inputs changed while it ran")
            elif not options:
                passes[name] = Pass(inputs_hash, datetime.now(UTC).isoformat(timespec="milliseconds"), minutes)
            write_records(self._file, {name: found._asdict() for name, found in passes.items()})
        print(self.table())
        if failed:
            print(f"failed: {' '.join(failed)}")
        return 1 if failed else 0

    def _hashes(self, names: Sequence[str]) -> dict[str, str]:
        """Returns the hash of the present inputs of each of these parts."""
        checkout = Checkout(self._root, (file for part in self._parts.values() for file in part.files))
        hashes = {}
        for name in names:
            # The interpreter's path differs between checkouts.
            words = [word for word in self._parts[name].command if word != sys.executable]
            hashes[name] = checkout.hash_of(self._parts[name].files, words)
        return hashes

    def _passes(self) -> dict[str, Pass]:
        """Returns the recorded passes of the parts that still exist."""
        stored = json.loads(self._file.read_text())
        return {name: Pass(**fields) for name, fields in stored.items() if name in self._parts}


def write_records(file: Path, records: Mapping[str, object]) -> None:
    """Replaces a committed JSON file. Each record has a line of its own, so that git can merge the file."""
    lines = [f"{json.dumps(name)}: {json.dumps(records[name])}" for name in sorted(records)]
    unfinished = file.with_suffix(".new")
    unfinished.write_text("{\n" + ",\n".join(lines) + "\n}\n")
    unfinished.replace(file)


def call(command: Sequence[str], directory: Path) -> int:
    """Returns a command's exit code. After Ctrl-C, which reaches the command too, it may still remove its lab."""
    interrupts: list[int] = []
    before = signal.signal(signal.SIGINT, lambda number, _frame: interrupts.append(number))
    try:
        # With CI, a test that lacks a program or an engine fails, and is not skipped.
        code = subprocess.call(command, cwd=directory, env=os.environ | {"CI": "true"})
    finally:
        signal.signal(signal.SIGINT, before)
    return INTERRUPTED if interrupts else code
