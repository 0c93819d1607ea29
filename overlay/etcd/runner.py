"""Runs this node's etcd member as the leader assigned it. Part of the daemon."""

import asyncio
import contextlib
import os
import re
import shutil
from pathlib import Path

from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, wait_at_most
from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.child_process import ChildProcess
from pyswarm.common.runtime.clock import Clock, SystemClock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.tls import manager_name
from pyswarm.overlay.etcd.installed import InstalledEtcd
from pyswarm.overlay.etcd.plan import EtcdAssignment
from pyswarm.overlay.etcd.server import EtcdServerConfig, EtcdTLSFiles, etcd_argv

log = get_logger("etcd")
NOT_INSTALLED = "etcd is not installed: apt-get install etcd-server"
# When asked to stop, etcd first waits seconds for its watchers to disconnect, which they never do. A killed member
# loses nothing that it has acknowledged.
_STOP_TIMEOUT_S = 1.0
_RETRY_FIRST_S, _RETRY_LONGEST_S = 0.5, 10.0
_STEADY_AFTER_S = 30.0
_PART = "etcd.process"
#: After etcd has run for this long, its earlier failures are no longer reported.
_STARTED_AFTER_S = 5.0
_REPORT_AFTER_FAILURES = 3
LOG_LIMIT_BYTES = 4 * 1024 * 1024
LOG_CHECK_INTERVAL_S = 60.0
_ERROR = re.compile(r'"error":"((?:[^"\\]|\\.)*)"')
_FOLDER = re.compile(r"\d+-\d+")


class EtcdRunner:
    """Supervises this node's etcd process: starts, restarts and stops it according to the settings that the leader
    last sent.

    The data of an earlier bootstrap (generation) or an earlier attempt to join (incarnation) is worthless, so its
    directory is deleted. Otherwise the directory stays, so that etcd continues where it was when the daemon
    restarts.
    """

    def __init__(
        self,
        *,
        certs_dir: Path,
        data_dir: Path,
        addr: str,
        pid_file: Path,
        node_id: str,
        cluster_id: str,
        installed: InstalledEtcd | None = None,
        clock: Clock | None = None,
    ) -> None:
        self._tls = EtcdTLSFiles(
            str(certs_dir / "ca.crt"), str(certs_dir / "node.crt"), str(certs_dir / "node.key")
        )
        self._data_dir = data_dir
        self._addr = addr
        self._pid_file = pid_file
        self._node_id = node_id
        self._manager_name = manager_name(cluster_id)
        self._installed = installed or InstalledEtcd()
        self._clock: Clock = clock or SystemClock()
        self._tasks = TaskGroupOwner("etcd")
        self._started = False
        self._wanted: EtcdAssignment | None = None
        self._changed = asyncio.Event()
        self._outdated = False
        self._process: ChildProcess | None = None
        self._failures = 0
        self._backoff = Backoff(_RETRY_FIRST_S, _RETRY_LONGEST_S)
        self._failure = ""
        self._started_s = 0.0
        self._log_start_bytes = 0

    @property
    def trouble(self) -> str:
        """The reason why etcd does not run, once it has failed several times in a row. It is empty otherwise."""
        runs = self._process is not None and self._clock.monotonic() - self._started_s > _STARTED_AFTER_S
        return self._failure if self._failures >= _REPORT_AFTER_FAILURES and not runs else ""

    def move(self, addr: str) -> None:
        """Sets the address on which the next etcd process listens, after the host's address has changed. The
        leader will then send new settings, which restart etcd, as it replaces a member whose node has another
        address.
        """
        self._addr = addr

    def restart(self) -> None:
        """Schedules a restart of etcd, if it runs. Call it when the trusted root certificates have changed, as
        etcd reads them only at its start.
        """
        self._outdated = True
        self._changed.set()

    def apply(self, assignment: EtcdAssignment | None) -> None:
        """Sets the leader's settings (``assignment``) with which this node runs etcd from now on, and returns at
        once. None stops etcd and deletes its data.
        """
        if self._started and assignment == self._wanted:
            return
        self._wanted = assignment
        self._changed.set()
        if not self._started:
            self._started = True
            self._tasks.keep(self._run, "runner")
            self._tasks.keep(self._limit_log, "log")

    async def stop(self) -> None:
        """Stops etcd and keeps its data."""
        await self._tasks.stop()
        await self._end_process()

    async def _run(self) -> None:
        while True:
            self._changed.clear()
            wanted = self._wanted
            if wanted is None:
                self._forget_failures()
                with contextlib.suppress(OSError):  # the next start deletes what is left
                    self._delete_other_folders(None)
                await self._changed.wait()
                continue
            failure = await self._run_one(wanted)
            if failure and not self._changed.is_set():
                await self._failed(wanted, failure)

    async def _run_one(self, wanted: EtcdAssignment) -> str:
        """Runs one etcd process until it ends or has to be stopped. Returns why it ended or could not start, or an
        empty string if it was stopped for new settings from the leader or for `restart`.
        """
        self._started_s, self._outdated = self._clock.monotonic(), False
        try:
            self._delete_other_folders(wanted)
            self._process = await self._spawn(wanted)
        except OSError as exc:
            return f"etcd cannot be started: {exc}"
        if self._process is None:
            return NOT_INSTALLED
        exited = self._tasks.spawn(self._process.wait(), "wait")
        try:
            while not exited.done():
                changed = self._tasks.spawn(self._changed.wait(), "changed")
                await asyncio.wait((exited, changed), return_when=asyncio.FIRST_COMPLETED)
                changed.cancel()
                if exited.done():
                    break
                self._changed.clear()
                if self._wanted is None or self._outdated or _needs_restart(wanted, self._wanted):
                    self._changed.set()
                    self._forget_failures()
                    return ""
        finally:
            # The folder must not be deleted while it is in use, and two processes cannot share the ports.
            await asyncio.shield(self._end_process())
        if self._clock.monotonic() - self._started_s > _STEADY_AFTER_S:
            self._forget_failures()
        ended = f"etcd ended with code {exited.result()}"
        # The log of a process that a signal has ended says nothing about the cause.
        return ended if exited.result() < 0 else f"{ended}: {self._last_logged_error()}"

    async def _spawn(self, wanted: EtcdAssignment) -> ChildProcess | None:
        """Starts etcd with the leader's settings ``wanted``, and returns its process. Returns None if etcd is not
        installed.
        """
        if shutil.which(self._installed.program) is None:
            return None
        release = await self._installed.release()
        folder = self._data_dir / wanted.folder
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        config = EtcdServerConfig(
            node_id=self._node_id,
            ip=self._addr,
            data_dir=str(folder),
            tls=self._tls,
            manager_name=self._manager_name,
            initial_cluster=wanted.initial_cluster,
            state=wanted.state,
            token=wanted.token,
            # Workers read the map through the managers (``relay``).
            sealed=True,
            client_port=wanted.client_port,
            peer_port=wanted.peer_port,
            program=self._installed.program,
        )
        with self._log_file.open("ab") as out:
            self._log_start_bytes = out.tell()
            process = await ChildProcess.start(etcd_argv(config, release), self._pid_file, out=out)
        log.info("etcd started", generation=wanted.generation, incarnation=wanted.incarnation)
        return process

    async def _end_process(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            await process.end(_STOP_TIMEOUT_S)

    async def _failed(self, wanted: EtcdAssignment, failure: str) -> None:
        """Records and logs a failure of etcd. Then waits until the backoff has passed, the leader's settings
        change, or a restart is requested.
        """
        self._failures += 1
        self._failure = failure
        FAILURES.note(_PART, Unavailable(failure))
        log.warning("etcd does not run", reason=failure, attempt=self._failures)
        await wait_at_most(self._changed, self._clock, self._backoff.next_s())

    def _forget_failures(self) -> None:
        self._failures = 0
        self._backoff.reset()
        FAILURES.succeeded(_PART)

    @property
    def _log_file(self) -> Path:
        return self._data_dir / "etcd.log"

    def _delete_other_folders(self, wanted: EtcdAssignment | None) -> None:
        """Deletes all data directories of etcd except the one that the leader's settings ``wanted`` name. With
        None, deletes them all.
        """
        self._data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        for folder in self._data_dir.iterdir():
            if _FOLDER.fullmatch(folder.name) and (wanted is None or folder.name != wanted.folder):
                log.info("deleting etcd data that is out of date", folder=folder.name)
                shutil.rmtree(folder, ignore_errors=True)

    async def _limit_log(self) -> None:
        while True:
            await self._clock.sleep(LOG_CHECK_INTERVAL_S)
            with contextlib.suppress(OSError):  # there is no log, or no space for its copy
                if self._log_file.stat().st_size > LOG_LIMIT_BYTES:
                    self._rotate_log()

    def _rotate_log(self) -> None:
        """Copies the end of etcd's log to ``etcd.log.1``, and empties the log. It is emptied in place, as etcd
        keeps it open.
        """
        with self._log_file.open("r+b") as file:
            file.seek(-LOG_LIMIT_BYTES, os.SEEK_END)
            newest = file.read(LOG_LIMIT_BYTES)
            file.truncate(0)
        self._log_start_bytes = 0
        self._log_file.with_suffix(".log.1").write_bytes(newest)

    def _last_logged_error(self) -> str:
        """Returns the last error among the final 2000 bytes that the latest etcd process has logged, or else its
        last line. The text is shortened for a message to users, and is empty if the log cannot be read.
        """
        try:
            with self._log_file.open("rb") as file:
                file.seek(max(self._log_start_bytes, self._log_file.stat().st_size - 2000))
                lines = file.read().decode(errors="replace").strip().splitlines()
        except OSError:
            return ""
        errors = [found[1] for line in lines if (found := _ERROR.search(line))]
        candidates = errors or lines
        return candidates[-1][:300] if candidates else ""


def _needs_restart(running: EtcdAssignment, wanted: EtcdAssignment) -> bool:
    """Returns whether a running etcd has to be restarted for the leader's new settings ``wanted``, which is so if
    its data directory or ports differ. etcd reads the other settings only while its directory is empty.
    """
    return (running.folder, running.client_port, running.peer_port) != (
        wanted.folder,
        wanted.client_port,
        wanted.peer_port,
    )
