"""Keeps the gateway's connection to the local manager, and reopens it when this node's certificate or address
changes.
"""

import os
from collections.abc import Callable

from pyswarm.common.errors import Unavailable
from pyswarm.common.nodes.control import NodeInfo
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock, SystemClock
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.proto.control.calls import CALLS
from pyswarm.proto.control.client import ControlClient
from pyswarm.proto.control.failover import RESTART_TIMEOUT_S

#: How long a replaced client stays open: the longest timeout in ``CALLS``, plus the time for which a call is
#: retried while no manager can be reached.
RETIRE_S = max(call.timeout_s for call in CALLS) + RESTART_TIMEOUT_S


class ManagerConnector:
    """Holds one client of the local manager, and replaces the client when the node's certificate or the manager's
    address changes.
    """

    def __init__(
        self,
        connect: Callable[[TLSIdentity, str], ControlClient],
        tasks: TaskGroupOwner,
        clock: Clock | None = None,
    ) -> None:
        self._connect = connect
        self._tasks = tasks
        self._clock = clock or SystemClock()
        self._key: tuple[str, int, int] | None = None
        self._client: ControlClient | None = None
        self._retired: list[ControlClient] = []

    async def __call__(self, info: NodeInfo) -> ControlClient:
        """Returns a client of the manager at the address in ``info``. The last client is reused unless that
        address or the node's certificate has changed.
        """
        addr = info.manager_addr
        try:
            stat = os.stat(f"{info.certs_dir}/node.crt")
        except OSError as exc:
            raise Unavailable(f"this node's certificate cannot be read: {exc}") from exc
        key = (addr, stat.st_mtime_ns, stat.st_ino)
        if self._client is None or key != self._key:
            fresh = self._connect(TLSIdentity.load(info.certs_dir), addr)
            if self._client is not None:
                self._retired.append(self._client)
                self._tasks.spawn(self._close_later(self._client), "close-control")
            self._client, self._key = fresh, key
        return self._client

    async def _close_later(self, client: ControlClient) -> None:
        """Closes a replaced client once its calls have had time to end."""
        await self._clock.sleep(RETIRE_S)
        self._retired.remove(client)
        await client.close()

    async def close(self) -> None:
        """Closes all connections."""
        clients = list(self._retired)
        if self._client is not None:
            clients.append(self._client)
        self._client, self._key, self._retired = None, None, []
        for client in clients:
            await client.close()
