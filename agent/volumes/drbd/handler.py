"""DRBD's fence-peer handler, and the socket on which the daemon answers it.

The kernel runs ``drbdadm fence-peer RESOURCE``, which finds the resource's configuration by a link in DRBD's run
directory. It does so once for each loss of the peer, so a handler that gave up would leave the writes frozen.
"""

import asyncio
import os
import shlex
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from pyswarm.agent.volumes.drbd import fence_peer
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import link_durably, write_durably

#: The handler's shell script. DRBD would also resume writes after the exit codes 3, 5 and 7, so the script exits
#: only with 4 after a grant or with 1 after a refusal, and otherwise starts the program again.
_SCRIPT = """\
cd {directory}
while :; do
  ./python -IS fence_peer.py fence.sock "$1"
  case $? in {granted}) exit 4 ;; {refused}) exit 1 ;; esac
  sleep 1
done
"""
#: A resource's configuration for drbdadm. It serves only to find the handler, so disks and addresses are
#: placeholders. It lifts drbdadm's default timeout, which ends a handler after 600 s.
_CONFIGURATION = """\
global {{ usage-count no; cmd-timeout-long 0; }}
resource {name} {{
  handlers {{ fence-peer "/bin/sh {script} {uid}"; }}
  device minor {minor};
  disk /dev/null;
  meta-disk internal;
  _this_host {{ address 127.0.0.1:1; }}
  _remote_host {{ address 127.0.0.1:2; }}
}}
"""


class FenceHandler:
    """Installs DRBD's fence-peer handler, and answers the handler's calls on a Unix socket. ``may_go_on`` gets a
    volume's uid, and returns whether the primary may continue without its peer.
    """

    def __init__(self, may_go_on: Callable[[str], Awaitable[bool]], run_dir: Path) -> None:
        self._may_go_on = may_go_on
        self._run_dir = run_dir
        self._directory = run_dir / "pyswarm"
        self._server: asyncio.Server | None = None
        self._starting = asyncio.Lock()
        self._calls = TaskGroupOwner("fence")
        #: The calls that wait for an answer, each with its uid.
        self._waiting: dict[asyncio.Task[Any] | None, str] = {}
        self._refused: set[str] = set()

    async def start(self) -> None:
        """Installs the files of DRBD's fence-peer handler, and listens on the Unix socket that the handler calls,
        unless that was done already. Raises OSError.
        """
        async with self._starting:
            if self._server is not None:
                return
            # Only root may enter, and so reach the socket.
            self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            link_durably(self._directory / "python", os.path.realpath(sys.executable))
            write_durably(self._directory / "fence_peer.py", Path(fence_peer.__file__).read_bytes())
            script = _SCRIPT.format(
                directory=shlex.quote(str(self._directory)),
                granted=fence_peer.GRANTED_EXIT_CODE,
                refused=fence_peer.REFUSED_EXIT_CODE,
            )
            write_durably(self._directory / "fence-peer", script.encode())
            self._server = await asyncio.start_unix_server(self._accept, self._directory / "fence.sock")

    async def stop(self) -> None:
        """Stops listening for calls of DRBD's fence-peer handlers, and ends all waiting calls without an answer.
        These handlers retry, and so ask the daemon that starts next.
        """
        if self._server is not None:
            self._server.close()
            self._server = None
        await self._calls.stop()

    async def register(self, name: str, minor: int, uid: str) -> None:
        """Writes the drbdadm configuration, and the symbolic links to it, by which DRBD finds the fence-peer
        handler for the resource ``name``. ``drbdsetup down`` removes the links.
        """
        await self.start()
        path = self._configuration(uid)
        text = _CONFIGURATION.format(name=name, minor=minor, uid=uid, script=self._directory / "fence-peer")
        write_durably(path, text.encode())
        # The kernel names the minor for all other handlers, and does not resynchronize if drbdadm fails.
        for link in (f"drbd-resource-{name}.conf", f"drbd-minor-{minor}.conf"):
            link_durably(self._run_dir / link, str(path))

    def unregister(self, uid: str) -> None:
        """Deletes the drbdadm configuration of a volume's fence-peer handler. From then on, the daemon answers
        that handler's calls with a refusal to continue without the peer. Call it when the DRBD resource is down.
        """
        self._configuration(uid).unlink(missing_ok=True)

    @contextmanager
    def refusing(self, uid: str) -> Iterator[None]:
        """Refuses the calls of this volume's fence-peer handlers during the block, including the calls that wait
        already.
        """
        self._refused.add(uid)
        for call, waiting_uid in self._waiting.items():
            if call is not None and waiting_uid == uid:
                call.cancel()
        try:
            yield
        finally:
            self._refused.discard(uid)

    def _configuration(self, uid: str) -> Path:
        return self._directory / f"pyswarm-{uid}.res"

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._calls.spawn(self._answer(reader, writer), "call").add_done_callback(lambda _: writer.close())

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, ValueError, asyncio.IncompleteReadError, asyncio.LimitOverrunError):
            uid = (await reader.readuntil()).decode().strip()
            writer.write(fence_peer.GRANTED if await self._is_granted(uid) else fence_peer.REFUSED)
            await writer.drain()

    async def _is_granted(self, uid: str) -> bool:
        if uid in self._refused or not strict_path.exists(self._configuration(uid)):
            return False
        call = asyncio.current_task()
        self._waiting[call] = uid
        try:
            return await self._may_go_on(uid)
        finally:
            del self._waiting[call]
