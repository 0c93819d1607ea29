"""Remembers which volumes of this host the swarm has records of, so that a prune without the leader spares them.

1. The leader sends the names in the session's messages. They are kept in a file, and hold until it sends others.
2. Until a leader has sent the names, and if the file cannot be read, all volumes that the host has at that time
   count as recorded. A later volume needs no such doubt, because ``TaskUseRecord`` sees every task that mounts it.
"""

import asyncio
from collections.abc import Iterable
from pathlib import Path

import msgspec

from pyswarm.agent.engine import Engine, EngineError
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.durable import read_struct, write_durably

log = get_logger("volumes")

#: The pause after a failure to list the volumes or to write the file.
RETRY_S = 10.0


class RecordedVolumes:
    """Keeps the names of this host's recorded volumes, in memory and in the file ``path``."""

    def __init__(self, engine: Engine, path: Path) -> None:
        self._engine = engine
        self._path = path
        self._names = self._saved = _read(path)
        self._has_changed = asyncio.Event()

    def set(self, names: Iterable[str]) -> None:
        """Replaces the names by those that the leader has sent."""
        self._names = frozenset(names)
        self._has_changed.set()

    async def names(self) -> frozenset[str]:
        """Returns the names of the volumes that count as recorded. Raises EngineError if no names are known yet,
        and the engine does not answer.
        """
        if self._names is None:
            existing = frozenset(volume.name for volume in await self._engine.volumes())
            # The leader's names may have arrived meanwhile.
            self._names = existing if self._names is None else self._names
        return self._names

    async def run(self, clock: Clock) -> None:
        """Saves the names whenever they change, until it is cancelled."""
        while True:
            self._has_changed.clear()
            try:
                names = await self.names()
                if names != self._saved:
                    await asyncio.to_thread(write_durably, self._path, msgspec.msgpack.encode(sorted(names)))
                    self._saved = names
            except EngineError as exc:
                # The outage of an engine is logged elsewhere.
                log.debug("cannot save which volumes the swarm has records of", reason=str(exc))
                await clock.sleep(RETRY_S)
            else:
                await self._has_changed.wait()


def _read(path: Path) -> frozenset[str] | None:
    try:
        return read_struct(path, frozenset[str], "a prune on a worker spares all volumes that exist now")
    except (FailedPrecondition, OSError) as exc:
        log.warning("cannot read which volumes the swarm has records of", reason=str(exc))
        return None
