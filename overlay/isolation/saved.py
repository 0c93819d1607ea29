"""Keeps this host's records of refused packets in a file, as a report often runs for longer than a daemon.

A file that cannot be read counts as missing. A daemon that is killed loses the last `SAVE_PAUSE_S` seconds.
"""

import asyncio
from collections.abc import Iterable
from pathlib import Path

import msgspec

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.runtime.asyncio_tasks import uninterrupted
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.system.durable import write_durably
from pyswarm.common.types.refusals import HostRefusals
from pyswarm.overlay.isolation.record import RefusalRecord

log = get_logger("overlay")

#: The shortest time between two writes while the daemon runs.
SAVE_PAUSE_S = 30.0


class _RefusalsFile(msgspec.Struct, frozen=True):
    """The content of the file. The ages in ``records`` are those at ``saved_at_s``, in seconds since 1970."""

    saved_at_s: float
    records: tuple[HostRefusals, ...]


class SavedRefusals:
    """The file ``path``, with the records of all of this host's isolated networks."""

    def __init__(self, path: Path, clock: Clock) -> None:
        self._path = path
        self._clock = clock
        #: The number of packets in each record when the file was last read or written, by network ID.
        self._saved_packets: dict[str, int] = {}
        self._next_save_at_s = clock.monotonic()

    def read(self) -> dict[str, RefusalRecord]:
        """Returns the records that an earlier daemon has saved, by network ID."""
        try:
            content = msgspec.msgpack.decode(self._path.read_bytes(), type=_RefusalsFile)
        except FileNotFoundError:
            return {}
        except (OSError, *UNREADABLE_DATA) as exc:
            log.warning("cannot read the record of refused packets; beginning a new record", reason=str(exc))
            return {}
        saved_at_s = self._clock.monotonic() - max(self._clock.now() - content.saved_at_s, 0)
        self._saved_packets = _packets(content.records)
        return {report.network_id: RefusalRecord.restored(report, saved_at_s) for report in content.records}

    async def save(self, records: Iterable[RefusalRecord], *, is_urgent: bool) -> None:
        """Writes the records if they have changed, and if the pause since the last write is over or ``is_urgent``
        is true. A failure is only logged.
        """
        now_s = self._clock.monotonic()
        if now_s < self._next_save_at_s and not is_urgent:
            return
        reports = tuple(report for record in records if (report := record.report(now_s)).refusals)
        if _packets(reports) == self._saved_packets:
            return
        self._next_save_at_s = now_s + SAVE_PAUSE_S
        data = msgspec.msgpack.encode(_RefusalsFile(self._clock.now(), reports))
        try:
            # A write that went on after a cancellation could replace the file that the daemon writes at its end.
            await uninterrupted(asyncio.to_thread(write_durably, self._path, data))
        except OSError as exc:
            log.warning("cannot save the record of refused packets", reason=str(exc))
        else:
            self._saved_packets = _packets(reports)


def _packets(reports: Iterable[HostRefusals]) -> dict[str, int]:
    return {report.network_id: sum(line.packets for line in report.refusals) for report in reports}
