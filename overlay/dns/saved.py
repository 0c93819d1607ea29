"""Keeps the swarm's names in a file, so that a daemon that restarts without managers can answer from it.

- Only the resolver gets the saved state. No rule, route or table is made from it, as it may be outdated.
- The file is used only by the node that has written it, and only until the host reboots. A node that joins again
  has another ID.
- A file that cannot be read counts as missing. A file that cannot be brought up to date is deleted.
- The entries are those of etcd, which every release can read or refuse.
"""

import asyncio
from contextlib import suppress
from pathlib import Path

import msgspec

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.runtime.asyncio_tasks import uninterrupted
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import Containment
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.boot import read_boot_id
from pyswarm.common.system.durable import write_durably
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.loops.passloop import PassLoop

log = get_logger("dns")

#: The shortest time between two writes. A daemon that is killed loses at most the changes of this time.
SAVE_PAUSE_S = 2.0


class _NamesFile(msgspec.Struct, frozen=True):
    """The content of the file. ``owner`` has the IDs of the swarm, the node and the boot."""

    owner: tuple[str, str, str]
    state: OverlayState


class SavedNames:
    """The file ``path``, with the last state from which this node has answered names."""

    def __init__(self, path: Path, *, cluster_id: str, node_id: str, clock: Clock) -> None:
        self._path = path
        self._cluster_id = cluster_id
        self._node_id = node_id
        self._clock = clock
        self._passes = PassLoop("saved-names", self._save_and_pause)
        self._newest: OverlayState | None = None
        self._saved: OverlayState | None = None
        self._is_removed = False
        self._last_error = ""

    def read(self) -> OverlayState | None:
        """Returns the state that an earlier daemon has saved, or None if there is none that may be used."""
        try:
            content = msgspec.msgpack.decode(self._path.read_bytes(), type=_NamesFile)
            return content.state if content.owner == self._owner() else None
        except FileNotFoundError:
            return None
        except (OSError, *UNREADABLE_DATA) as exc:
            log.warning("cannot read the saved names; waiting for the managers", reason=str(exc))
            return None

    def start(self) -> None:
        """Starts the loop that saves each new state."""
        self._passes.start()

    def update(self, state: OverlayState) -> None:
        """Has ``state`` saved soon."""
        self._newest = state
        self._passes.wake()

    async def stop(self, *, for_good: bool = False) -> None:
        """Stops the loop, and saves the newest state. With ``for_good``, it deletes the file instead."""
        await self._passes.stop()
        self._is_removed |= for_good
        if self._is_removed:
            self._delete()
        else:
            with Containment("overlay.saved-names", None):
                await self._save()

    def _owner(self) -> tuple[str, str, str]:
        return self._cluster_id, self._node_id, read_boot_id()

    async def _save_and_pause(self) -> None:
        await self._save()
        await self._clock.sleep(SAVE_PAUSE_S)

    async def _save(self) -> None:
        state = self._newest
        if state is None or state is self._saved:
            return
        try:
            # A write that went on after a cancellation could replace the file that `stop` writes or deletes.
            await uninterrupted(asyncio.to_thread(self._write, state))
        except OSError as exc:
            self._delete()
            if str(exc) != self._last_error:
                log.warning("cannot save the names for a restart without managers", reason=str(exc))
            self._last_error = str(exc)
            self._passes.wake()
        else:
            self._saved, self._last_error = state, ""

    def _write(self, state: OverlayState) -> None:
        names = OverlayState(networks=state.networks, endpoints=state.endpoints, services=state.services)
        write_durably(self._path, msgspec.msgpack.encode(_NamesFile(self._owner(), names)))

    def _delete(self) -> None:
        with suppress(OSError):
            self._path.unlink()
