"""The gateway's process, which the daemon starts. It ends with the daemon, and may end earlier when nobody uses
it.
"""

import argparse
import asyncio
import math
import signal
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import uvloop

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, until_first_ends
from pyswarm.common.runtime.core_dumps import forbid_core_dumps
from pyswarm.common.runtime.garbage import collect_regularly
from pyswarm.common.runtime.log import configure_logging, get_logger
from pyswarm.common.runtime.parent_pipe import EXIT_IDLE, watch_parent
from pyswarm.common.runtime.process_end import reason_file, reason_kept_in
from pyswarm.common.runtime.shared_failures import share_failures
from pyswarm.common.runtime.threads import use_thread_pool
from pyswarm.gateway.app import make_app, make_runner
from pyswarm.gateway.auth.tls_listener import OwnAuthority, TLSFiles, TLSListener
from pyswarm.gateway.backend import Backend
from pyswarm.gateway.cluster import ClusterAccess
from pyswarm.gateway.connector import ManagerConnector
from pyswarm.gateway.container_location import has_execs_elsewhere
from pyswarm.gateway.engine import EngineProxy
from pyswarm.gateway.local_listener import LocalListener
from pyswarm.gateway.node_client import NodeClient
from pyswarm.gateway.users.swarm_users import SwarmUsers
from pyswarm.proto.control.client import ControlClient

log = get_logger("gateway")

_SHUTDOWN_S = 2.0


async def serve(
    fds: Sequence[int],
    *,
    idle_s: float,
    manager_idle_s: float,
    run_dir: str,
    node_socket: str,
    parent_pipe: int,
    tcp: Sequence[str],
) -> int:
    """Serves the API until SIGTERM or SIGINT arrives, the daemon is gone, or the gateway is idle. Returns the
    process's exit code.

    The gateway is idle after ``idle_s`` without a connection; on a manager, ``manager_idle_s`` must have passed
    too. It is never idle if it listens on a TCP port, or while an exec instance that it created on another node
    may still exist.
    """
    stop = asyncio.Event()
    collect_regularly()
    use_thread_pool()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    watch_parent(parent_pipe, stop.set)
    tasks = TaskGroupOwner("gateway", on_failure=lambda _name, _error: None)
    sharing = TaskGroupOwner("gateway")
    sharing.keep(partial(share_failures, Path(run_dir), "gateway"), "failures")
    node = NodeClient(node_socket)
    connector = ManagerConnector(ControlClient, tasks)
    engine = EngineProxy()
    backend = Backend(ClusterAccess(node, connector), engine, tasks)
    backend.run_dir = run_dir
    app = make_app(backend)
    runner = make_runner(app, _SHUTDOWN_S)
    await runner.setup()
    api = runner.server
    assert api is not None  # noqa: S101 - it is there after setup()
    listener = LocalListener(api)
    await listener.start(fds)
    tls_listener = None
    if tcp:
        host, port, *files = tcp
        client_auth = OwnAuthority(TLSFiles(*files)) if files else SwarmUsers(backend)
        backend.users_port = 0 if files else int(port)
        tls_listener = TLSListener(host, int(port), client_auth, partial(backend.callers.let_in, api))
        await tls_listener.start()

    async def may_end() -> bool:
        # The daemon does not hold the TCP port.
        if tls_listener is not None:
            return False
        # A join goes on after its client has gone.
        await tasks.ended()
        try:
            if (await node.info()).role == "manager" and not listener.is_idle(manager_idle_s):
                return False
            return not await has_execs_elsewhere(backend)
        except PyswarmError:
            return False

    log.info("serving the Docker API")
    await until_first_ends(stop.wait(), listener.close_when_idle(idle_s, may_end))
    listener.close()
    if tls_listener is not None:
        await tls_listener.stop()
    await runner.cleanup()
    await tasks.stop(_SHUTDOWN_S)
    await sharing.stop()
    await connector.close()
    await engine.close()
    await node.close()
    if stop.is_set():
        return 0
    log.info("the gateway is idle, and ends until the next connection")
    return EXIT_IDLE


def main() -> None:
    """Parses the command line, runs the gateway, and exits with its exit code."""
    parser = argparse.ArgumentParser(prog="pyswarm.gateway", description="Docker's HTTP API for one pyswarm node.")
    parser.add_argument("--listen-fds", required=True, nargs="+", type=int, metavar="FD", help="listening sockets")
    parser.add_argument("--idle-s", required=True, type=float, help="end after so long without a connection")
    parser.add_argument("--manager-idle-s", type=float, default=math.inf, help="the same on a manager [never]")
    parser.add_argument("--run-dir", required=True, help="the daemon's directory of sockets and pid files")
    parser.add_argument("--node-socket", required=True, help="the daemon's own socket")
    parser.add_argument(
        "--tcp",
        nargs="+",
        default=(),
        metavar="PART",
        help="HOST PORT, where the API is served over TLS to the swarm's users; "
        "with CA CERTIFICATE KEY to clients with a certificate of that CA",
    )
    parser.add_argument(
        "--parent-pipe", type=int, default=0, metavar="FD", help="pipe whose end tells the gateway to stop [stdin]"
    )
    parser.add_argument("--log-level", default="info")
    arguments = parser.parse_args()
    configure_logging("gateway", arguments.log_level)
    forbid_core_dumps()
    with reason_kept_in(reason_file(Path(arguments.run_dir), "gateway")):
        code = uvloop.run(
            serve(
                arguments.listen_fds,
                idle_s=arguments.idle_s,
                manager_idle_s=arguments.manager_idle_s,
                run_dir=arguments.run_dir,
                node_socket=arguments.node_socket,
                parent_pipe=arguments.parent_pipe,
                tcp=arguments.tcp,
            )
        )
    sys.exit(code)
