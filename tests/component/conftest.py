"""Fixtures that several files share. A file that needs another ``swarm`` or ``api`` has its own."""

from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
from support import conda_forge, managers, programs
from support.gateway_fakes import running_gateway
from support.requests import Api
from support.swarm import Swarm
from support.user import User

from pyswarm.common.security import tls


@pytest.fixture
async def swarm() -> AsyncIterator[Swarm]:
    """A leader's loops, and four nodes."""
    swarm = Swarm()
    await swarm.start(nodes=4)
    yield swarm
    await swarm.stop()


@pytest.fixture
def user(swarm: Swarm) -> User:
    return User(swarm)


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    """The HTTP API of a host that is in no swarm."""
    async with (
        running_gateway(tmp_path) as rig,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(rig.socket))) as session,
    ):
        yield Api(rig, session)


@pytest.fixture
async def manager_api(api: Api) -> Api:
    """The same API on a manager."""
    await api("POST", "/swarm/init", {})
    return api


@pytest.fixture(params=["usual-client", "newest-client"])
def each_stock_client(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Runs a test with the ``docker`` that all tests use, and again with the newest release."""
    if request.param == "newest-client":
        monkeypatch.setattr(programs, "PATH", f"{conda_forge.program('docker').parent}:{programs.PATH}")


@pytest.fixture
def fixed_window(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keeps the flow-control windows of clients and managers small. gRPC otherwise grows them with the throughput
    that it measures, and then takes a varying number of messages off their sender although nobody reads them."""
    fixed = ("grpc.http2.bdp_probe", 0)
    monkeypatch.setattr(tls, "CHANNEL_OPTIONS", (*tls.CHANNEL_OPTIONS, fixed))
    monkeypatch.setattr(managers, "SERVER_OPTIONS", (*tls.SERVER_OPTIONS, fixed))
