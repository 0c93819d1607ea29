"""One port on an IPv4 address and on an IPv6 address of a real Docker Engine."""

from pathlib import Path

import pytest
from msgspec.structs import replace
from support.agents import a_task, an_agent
from support.dispatcher import FakeDispatcher, agent_identity
from support.dockerd import Dockerd
from support.pki import Pki

from pyswarm.agent.engine import DockerEngine
from pyswarm.common.types import PortConfig, TaskState

pytestmark = pytest.mark.integration_docker


async def test_a_task_answers_on_both_addresses_of_its_port(
    dockerd: Dockerd, engine: DockerEngine, tmp_path: Path
) -> None:
    pki = Pki()
    identity = agent_identity(pki)
    port = PortConfig(protocol="tcp", target_port=80, published_port=8025, publish_mode="host")
    ports = (replace(port, host_ip="127.0.0.2"), replace(port, host_ip="::1"))
    server = ("sh", "-c", "echo hello >/tmp/index.html; exec httpd -f -h /tmp")
    task = replace(a_task(identity.node_id, server, grace_s=0.1), ports=ports)
    curl = ("curl", "-gsf", "--noproxy", "*", "--retry", "10", "--retry-delay", "1", "--retry-all-errors")

    async with FakeDispatcher(pki) as leader:
        agent = an_agent(identity, [leader.addr], engine, tmp_path)
        await agent.start()
        try:
            leader.assign(items=[task])
            await leader.until((task, TaskState.RUNNING), timeout_s=60)
            published = dockerd.docker("port", task.container_name, "80").split()
            assert len(published) == 2, published
            for address in ("127.0.0.2", "[::1]"):
                assert dockerd.sh(*curl, f"http://{address}:8025/") == "hello"
        finally:
            await agent.stop()
