"""The main program of ``pyswarmd``, which runs once per host. It contains the agent, which runs the host's tasks,
and the overlay networking. Its child processes include the gateway, which serves Docker's API, and on a manager
node the manager and usually etcd.
"""

import asyncio
import os
import signal
import socket
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import uvloop

from pyswarm.agent.engine.shutdown import stop_containers
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.child_process import write_pid_file
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.runtime.core_dumps import forbid_core_dumps
from pyswarm.common.runtime.garbage import collect_regularly
from pyswarm.common.runtime.log import configure_logging, get_logger
from pyswarm.common.runtime.metrics import MetricsPage, new_collectors
from pyswarm.common.runtime.shared_failures import share_failures
from pyswarm.common.runtime.threads import use_thread_pool
from pyswarm.common.system.file_lock import take_lock
from pyswarm.common.version import VERSION
from pyswarm.daemon.boot import close_isolated_networks
from pyswarm.daemon.cleaning import clean
from pyswarm.daemon.containersocket import containers_socket
from pyswarm.daemon.controlserver import serve_node_control
from pyswarm.daemon.failures import FailureMetrics, HostFailures
from pyswarm.daemon.gateway import Gateway
from pyswarm.daemon.membership.init_join_leave import NodeService
from pyswarm.daemon.membership.preflight import check_root
from pyswarm.daemon.metricsserver import MetricsServer
from pyswarm.daemon.options import DaemonOptions, parse_args
from pyswarm.daemon.state import Folders
from pyswarm.overlay.api import HOST_LISTINGS, remove_saved_rules

log = get_logger("daemon")
_READY_POLL_S = 0.05


def main(argv: Sequence[str] | None = None) -> None:
    """Runs ``pyswarmd``: the daemon, or a one-off action such as ``--clean``. The exit code is 0 after SIGTERM or
    SIGINT, 1 with a message of one line when it cannot run, and 2 for wrong options.
    """
    options = parse_args(sys.argv[1:] if argv is None else argv)
    configure_logging("daemon", options.log_level)
    forbid_core_dumps()
    # This is systemd's umask. A shell's umask may be stricter, and would keep the group of the API's socket out of
    # the socket's folder.
    os.umask(0o022)
    try:
        check_root()
        if options.clean:
            folders = Folders(options.data_dir, options.run_dir)
            volumes_dir = options.host_settings.volumes_for(folders.data)
            for warning in uvloop.run(clean(folders, volumes_dir, options.engine, force=options.force)):
                print(f"pyswarmd: {warning}", file=sys.stderr)
            print("removed all that pyswarm made on this host, except images and volumes")
        elif options.remove_saved_rules:
            uvloop.run(remove_saved_rules())
        elif options.close_isolated_networks:
            uvloop.run(close_isolated_networks(Folders(options.data_dir, options.run_dir)))
        elif options.stop_containers:
            uvloop.run(stop_containers(options.engine))
        else:
            uvloop.run(run(options))
    except PyswarmError as exc:
        print(f"pyswarmd: {exc}", file=sys.stderr)
        sys.exit(1)


async def run(options: DaemonOptions) -> None:
    """Runs the daemon until SIGTERM or SIGINT. Raises PyswarmError if it cannot start."""
    use_thread_pool()
    notify = notify_socket()
    folders = Folders(options.data_dir, options.run_dir)
    folders.create()
    lock = await take_lock(folders.data / "lock", "pyswarmd")
    pid_file = folders.run / "pyswarmd.pid"
    try:
        failures = HostFailures(folders.run, SystemClock())
        with failures.noting_crash():
            write_pid_file(pid_file, os.getpid())
            await _serve(options, folders, failures, notify)
    finally:
        pid_file.unlink(missing_ok=True)
        os.close(lock)


async def _serve(options: DaemonOptions, folders: Folders, failures: HostFailures, notify: str) -> None:
    """Starts the daemon's components, and stops them after SIGTERM or SIGINT. ``notify`` is systemd's socket."""
    stop = asyncio.Event()

    def request_stop() -> None:
        stop.set()
        failures.stop_requested()

    collect_regularly()
    HOST_LISTINGS.begin()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, request_stop)
    collectors = new_collectors("daemon")
    collectors.register(FailureMetrics(failures.current))
    node = NodeService(
        folders=folders,
        engine_url=options.engine,
        settings=options.host_settings,
        defaults=options.defaults,
        clock=SystemClock(),
        collectors=collectors,
        failures=failures,
    )
    metrics = MetricsServer(
        MetricsPage(collectors, with_names=options.serves_service_metrics),
        lambda: {"manager": folders.run / "manager-metrics.sock"},
        options.metrics_token_file,
    )
    held = await asyncio.to_thread(containers_socket, folders.containers_socket, options.socket_group)
    changes = TaskGroupOwner("membership", on_failure=_change_failed)
    tasks = TaskGroupOwner("daemon")
    tasks.keep(failures.follow_children, "child-failures")
    tasks.keep(partial(share_failures, folders.run, "daemon"), "failures")
    try:
        await metrics.start(options.metrics_addr)
        server = await serve_node_control(node, node.removals, folders.node_socket, changes)
        gateway = Gateway(options, held, partial(failures.crashed, "gateway"))
        try:
            gateway.start()
            await node.start()
            log.info("daemon started", version=VERSION, data=str(folders.data))
            if sys.stderr.isatty() and options.log_level == "warning":
                print("pyswarmd started. It reports problems here; --log-level info shows more.", file=sys.stderr)
            tasks.keep(partial(tell_when_ready, notify, folders.api_socket), "readiness")
            await stop.wait()
            log.info("daemon is stopping; containers keep running")
        finally:
            await tasks.stop()
            await gateway.stop()
            await changes.stop()
            await node.stop()
            await server.stop(grace=1.0)
    finally:
        await metrics.stop()


def _change_failed(change: str, error: BaseException) -> None:
    """Logs that a change of this node's swarm membership, such as a join, failed, as the client that asked for it
    may be gone by now.
    """
    log.warning("the membership was not changed", change=change, reason=str(error))


if __name__ == "__main__":
    main()


def notify_socket() -> str:
    """Returns the address of systemd's notification socket, or an empty text if systemd does not wait for a
    notification.

    Removes ``NOTIFY_SOCKET`` from the environment, because children such as etcd would use it too.
    """
    return os.environ.pop("NOTIFY_SOCKET", "")


async def tell_when_ready(notify: str, api_socket: Path) -> None:
    """Tells systemd that the daemon is ready once its API answers, as ``Type=notify`` in its unit requires."""
    while True:
        if await _answers(api_socket):
            break
        await asyncio.sleep(_READY_POLL_S)
    if notify:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as telling:
            # A name that begins with @ means an abstract socket.
            telling.sendto(b"READY=1", f"\0{notify[1:]}" if notify.startswith("@") else notify)


async def _answers(api_socket: Path) -> bool:
    try:
        reader, writer = await asyncio.open_unix_connection(api_socket)
    except OSError:
        return False
    try:
        writer.write(b"GET /_ping HTTP/1.0\r\n\r\n")
        return b" 200 " in await reader.readline()
    except OSError:
        return False
    finally:
        writer.close()
