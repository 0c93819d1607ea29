"""The gateway's connection to the local manager when this node's certificate is renewed."""

from pathlib import Path

from support.pki import Pki
from support.virtual_clock import VirtualClock

from pyswarm.common.nodes.control import NodeInfo
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.gateway.connector import RETIRE_S, ManagerConnector
from pyswarm.proto.control.calls import CALLS
from pyswarm.proto.control.client import ControlClient


class Client(ControlClient):
    """Notes that it was closed, which ends its calls."""

    closed = False

    async def close(self) -> None:
        self.closed = True
        await super().close()


async def test_calls_under_way_end_in_peace_when_the_certificate_is_renewed(tmp_path: Path) -> None:
    pki, clock, tasks = Pki(), VirtualClock(), TaskGroupOwner("test")
    clients: list[Client] = []

    def connect(identity: TLSIdentity, addr: str) -> Client:
        clients.append(Client(identity, addr))
        return clients[-1]

    connector = ManagerConnector(connect, tasks, clock)
    info = NodeInfo(local_state="active", manager_addr="127.0.0.1:1", certs_dir=str(tmp_path))
    pki.identity("manager").save(tmp_path)
    first = await connector(info)
    assert await connector(info) is first
    pki.identity("manager").save(tmp_path)
    assert await connector(info) is not first
    await clock.advance(max(call.timeout_s for call in CALLS))
    assert [client.closed for client in clients] == [False, False]
    await clock.advance(RETIRE_S)
    assert [client.closed for client in clients] == [True, False]
    await connector.close()
    await tasks.stop()
