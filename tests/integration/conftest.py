"""Fixtures that several files share. An engine and hosts with overlays take long to make, so a worker makes each
once, and tests begin with it in order."""

import secrets
import subprocess
from collections.abc import AsyncIterator, Iterator

import pytest
from lab import programs
from support.dockerd import Dockerd, real_engine
from support.env import require_binary, require_root
from support.haproxy_releases import haproxy_on_path
from support.mesh_world import World, mesh_world
from support.names import own
from support.vips import Container

from pyswarm.agent.engine import DockerEngine
from pyswarm.overlay.linux.netns import entered

_HAPROXY_RELEASES = [
    programs.OWN,
    *(pytest.param(each, marks=pytest.mark.long) for each in programs.HAPROXY.suites),
]


@pytest.fixture(scope="session")
def host() -> Iterator[Dockerd]:
    with real_engine() as dockerd:
        yield dockerd


@pytest.fixture
def dockerd(host: Dockerd) -> Iterator[Dockerd]:
    yield host
    host.clean()


@pytest.fixture
async def engine(dockerd: Dockerd) -> AsyncIterator[DockerEngine]:
    engine = DockerEngine(dockerd.url)
    yield engine
    await engine.close()


@pytest.fixture(scope="session")
def mesh_hosts() -> Iterator[World]:
    with mesh_world() as made:
        yield made


@pytest.fixture
def world(mesh_hosts: World) -> World:
    mesh_hosts.settle()
    return mesh_hosts


@pytest.fixture
def token() -> str:
    """Begins the names of the test's namespaces. The kernel removes a namespace some time after its name."""
    return own(f"ql{secrets.token_hex(3)}")


@pytest.fixture
def machine(token: str) -> Iterator[None]:
    """Puts the test into a network namespace of its own, so that it shares no device, address or report of the
    kernel with others. Threads and programs that it starts are there too."""
    require_root()
    require_binary("ip")
    subprocess.run(["ip", "netns", "add", token], check=True, timeout=60)
    try:
        with entered(f"/run/netns/{token}"):
            yield
    finally:
        subprocess.run(["ip", "netns", "del", token], check=True, timeout=60)


@pytest.fixture
def container() -> Iterator[Container]:
    """A container with virtual IPs."""
    require_root()
    require_binary("ip", "unshare", "nft", "busybox")
    made = Container()
    yield made
    made.end()


@pytest.fixture(scope="module", params=_HAPROXY_RELEASES)
def haproxy_release(request: pytest.FixtureRequest) -> Iterator[None]:
    """Puts each release that hosts have first on PATH in turn."""
    require_root()
    require_binary("haproxy")
    with haproxy_on_path(request.param):
        yield
