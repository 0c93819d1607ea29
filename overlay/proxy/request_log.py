"""Reads haproxy's log of requests, and feeds the metrics and the access log with it."""

import asyncio
import os
from collections import Counter
from pathlib import Path

from pyswarm.common.runtime.asyncio_tasks import until_first_ends
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.readable import until_readable
from pyswarm.overlay.proxy.access_log import AccessLog
from pyswarm.overlay.proxy.log_format import parse_summary
from pyswarm.overlay.proxy.metrics import RequestMetrics
from pyswarm.overlay.proxy.request_pipe import PIPE_BYTES, open_request_pipe

log = get_logger("proxy")

#: The pause between reads. Equal summaries in a batch of lines are parsed only once for the metrics, so a request
#: costs little.
_BATCH_S = 0.1
#: How many batches wait for a slow disk. Further ones are dropped, so that the metrics go on.
_MAX_WAITING_BATCHES = 32


class RequestLog:
    """Reads haproxy's request log from its named pipe, and passes the lines to the metrics and the access log. It
    takes no processor time while there are no requests.
    """

    def __init__(self, run_dir: Path, metrics: RequestMetrics, access_log: AccessLog, clock: Clock) -> None:
        self._run_dir = run_dir
        self._metrics = metrics
        self._access_log = access_log
        self._clock = clock
        self._unwritten: asyncio.Queue[list[bytes]] = asyncio.Queue(_MAX_WAITING_BATCHES)

    async def run(self) -> None:
        """Reads haproxy's request log, updates the metrics and writes the access log, until it is cancelled."""
        fd = open_request_pipe(self._run_dir)
        try:
            await until_first_ends(self._read(fd), self._write())
        finally:
            os.close(fd)

    async def _read(self, fd: int) -> None:
        while True:
            await until_readable(fd)
            # This empties the pipe, and haproxy writes each line at once, so no line is cut.
            self._handle(os.read(fd, PIPE_BYTES).split(b"\n"))
            await self._clock.sleep(_BATCH_S)

    def _handle(self, lines: list[bytes]) -> None:
        for text, count in Counter(line.partition(b"\t")[0] for line in lines).items():
            if (summary := parse_summary(text)) is not None:
                self._metrics.add(summary, count)
        if detailed := [line for line in lines if b"\t" in line]:
            try:
                self._unwritten.put_nowait(detailed)
            except asyncio.QueueFull:
                self._metrics.dropped_lines += len(detailed)

    async def _write(self) -> None:
        is_failing = False
        while True:
            lines = await self._unwritten.get()
            try:
                await asyncio.to_thread(self._access_log.append, lines)
            except OSError as exc:
                self._metrics.dropped_lines += len(lines)
                if not is_failing:
                    log.warning("cannot write the access log", reason=str(exc))
                is_failing = True
            else:
                is_failing = False
