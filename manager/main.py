"""Starts the manager process of a node, which the daemon runs."""

import argparse
import asyncio
import errno
import gc
import os
import signal
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import uvloop

from pyswarm.common.errors import FailedPrecondition, OutcomeUnknown, PyswarmError
from pyswarm.common.nodes.ballast import NO_ROOM
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, until_first_ends
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.runtime.core_dumps import forbid_core_dumps
from pyswarm.common.runtime.garbage import collect_regularly
from pyswarm.common.runtime.log import configure_logging, get_logger
from pyswarm.common.runtime.metrics import MetricsPage, new_collectors, serve_child_metrics
from pyswarm.common.runtime.parent_pipe import (
    EXIT_DISK_ERROR,
    EXIT_FATAL,
    EXIT_NOT_NOW,
    REPLACE_SIGNAL,
    report_released,
    watch_parent,
)
from pyswarm.common.runtime.process_end import reason_kept_in
from pyswarm.common.runtime.shared_failures import share_failures
from pyswarm.common.runtime.threads import use_thread_pool
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.system.file_lock import take_lock
from pyswarm.manager.consensus.raft import UnlockKeys
from pyswarm.manager.manager import BOOTSTRAP_FILE, Manager, ManagerConfig
from pyswarm.manager.volume_data.backupstores.own_disk import own_disk_store

log = get_logger("manager")

#: How long the event loop may keep other threads waiting for the GIL. Each commit needs gRPC's threads and the
#: disk's thread several times. With Python's default of 5 ms, a busy manager stored about a tenth less.
SWITCH_INTERVAL_S = 0.0005
#: The errors of the operating system that may pass, and that say nothing about the data.
_PASSING_ERRNOS = frozenset({errno.EIO, errno.EROFS, errno.EMFILE, errno.ENFILE, errno.ENOMEM, *NO_ROOM})


def parse_args(argv: Sequence[str]) -> argparse.Namespace:
    """Parses the command line that the daemon passes to the manager process."""
    parser = argparse.ArgumentParser(prog="python -m pyswarm.manager", description="Started by pyswarmd.")
    parser.add_argument("--data-dir", required=True)
    parser.add_argument("--certs-dir", required=True)
    parser.add_argument(
        "--listen", required=True, help="ip:port of the services; joining listens on the next port"
    )
    parser.add_argument("--advertise", required=True, help="ip:port under which other managers reach this one")
    parser.add_argument("--metrics-socket", required=True)
    parser.add_argument("--service-metrics", action="store_true", help="serve the metrics with all their names")
    parser.add_argument("--peer", action="append", default=[], help="ip:port of a manager known to the daemon")
    parser.add_argument("--run-dir", required=True, help="a directory in memory")
    parser.add_argument("--backups-dir", type=Path, help="the backup store on this host's disk")
    parser.add_argument("--host-dirs", type=Path, nargs=2, help="the daemon's directories for data and volumes")
    parser.add_argument("--floor-bytes", type=int, help="what must stay free on that disk, if it is configured")
    parser.add_argument("--unlock-keys-fd", type=int, required=True, help="file in memory with the unlock keys")
    parser.add_argument("--failure-file", required=True, help="where to say why this process cannot run")
    parser.add_argument("--log-level", default="info")
    parser.add_argument("--parent-pipe", type=int, required=True)
    return parser.parse_args(argv)


def main(argv: Sequence[str] | None = None) -> None:
    """Runs the manager process. If the manager fails, it writes the reason into a
    file for the daemon, and exits with a code that tells the daemon whether to restart the manager.
    """
    args = parse_args(sys.argv[1:] if argv is None else argv)
    configure_logging("manager", args.log_level)
    forbid_core_dumps()
    # Imported modules never become garbage, and the store's objects have no cycles. A full collection stops the
    # process for as long as it takes to walk over all tasks, so ``collect_regularly`` decides when.
    gc.freeze()
    gc.set_threshold(10_000, 50, 500)
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    try:
        with reason_kept_in(Path(args.failure_file)):
            uvloop.run(run(args))
    except PyswarmError as exc:
        code = exit_code(exc, is_founding=_is_founding(Path(args.data_dir)))
        log.error("manager cannot run" if code == EXIT_FATAL else "manager cannot run now", reason=str(exc))
        sys.exit(code)


def exit_code(failure: PyswarmError, *, is_founding: bool = False) -> int:
    """Returns the process's exit code for a failure, which tells the daemon whether to start the manager again.

    - The manager is started again after a temporary failure, such as a swarm without a leader. That also holds if
      the outcome of its request to join the other managers is unknown, because joining twice does no harm.
    - After an error of the disk or a shortage on the host, a new process reads from the disk what was really
      written. A manager that ``is_founding`` a swarm gives up instead, because a user waits for the error.
    - Any other failure, such as a damaged log, is fatal.
    """
    if failure.retryable or isinstance(failure, OutcomeUnknown):
        return EXIT_NOT_NOW
    cause = failure.__cause__
    is_passing = isinstance(cause, OSError) and cause.errno in _PASSING_ERRNOS
    return EXIT_DISK_ERROR if is_passing and not is_founding else EXIT_FATAL


def _is_founding(data_dir: Path) -> bool:
    """Returns whether this manager was to found a new swarm. A disk that fails to tell counts as no."""
    try:
        (data_dir / BOOTSTRAP_FILE).stat()
    except OSError:
        return False
    return True


async def run(args: argparse.Namespace) -> None:
    """Runs the manager until it is signalled to stop, the daemon is gone, or it fails.

    A manager process that is being replaced, such as for a new certificate, stays until the connections that it
    tunnels to other nodes' Docker engines, as for ``service exec``, have ended.
    """
    stop, terminated = asyncio.Event(), asyncio.Event()

    def terminate() -> None:
        terminated.set()
        stop.set()

    collect_regularly()
    use_thread_pool()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, terminate)
    loop.add_signal_handler(REPLACE_SIGNAL, stop.set)
    watch_parent(args.parent_pipe, terminate)
    failures: list[Exception] = []

    def failed(exc: Exception) -> None:
        failures.append(exc)
        terminate()

    data_dir = Path(args.data_dir)
    try:
        data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as exc:
        raise FailedPrecondition(f"cannot create the directory {data_dir}: {exc.strerror}") from exc
    lock = await take_lock(data_dir / "lock", "manager")
    collectors = new_collectors("manager")
    metrics = await serve_child_metrics(
        MetricsPage(collectors, with_names=args.service_metrics), args.metrics_socket
    )
    manager = Manager(
        ManagerConfig(
            data_dir=data_dir,
            listen=args.listen,
            advertise=args.advertise,
            peers=tuple(args.peer),
            certs_dir=Path(args.certs_dir),
            run_dir=Path(args.run_dir),
            serves_service_metrics=args.service_metrics,
            backup_disk=own_disk_store(args.backups_dir, args.floor_bytes) if args.backups_dir else None,
            host_dirs=tuple(args.host_dirs) if args.host_dirs else None,
        ),
        identity=TLSIdentity.load(args.certs_dir),
        clock=SystemClock(),
        collectors=collectors,
        on_failure=failed,
        unlock_keys=UnlockKeys(args.unlock_keys_fd),
    )
    sharing = TaskGroupOwner("manager")
    sharing.keep(partial(share_failures, Path(args.run_dir), "manager"), "failures")
    try:
        starting = loop.create_task(manager.start(), name="manager.start")
        stopping = loop.create_task(stop.wait(), name="manager.wait-for-stop")
        await asyncio.wait({starting, stopping}, return_when=asyncio.FIRST_COMPLETED)
        if not starting.done():
            starting.cancel()
            await asyncio.wait({starting})
        else:
            starting.result()
        await stopping
    finally:
        drain = not terminated.is_set() and manager.has_engine_connections
        await manager.stop(drain=drain)
        await sharing.stop()
        await metrics.cleanup()
        os.close(lock)
    if drain:
        log.info("this manager process was replaced, and stays until its connections to other nodes have ended")
        report_released(args.parent_pipe)
        await until_first_ends(manager.drained(), terminated.wait())
        await manager.close_connections()
    if failures:
        raise failures[0]
