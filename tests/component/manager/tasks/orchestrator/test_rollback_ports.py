"""The ports with which a service returns from an update, in virtual time."""

from typing import Any

import pytest
from msgspec.structs import replace
from support.user import User

from pyswarm.common.causes import TaskCause
from pyswarm.common.docker.labels import DOMAIN_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import SECOND_NS, EndpointSpec, PortConfig, TaskState, UpdateConfig
from pyswarm.common.types.service import CANARY_LABEL

CANARY = {CANARY_LABEL: "1"}
SITE = {DOMAIN_LABEL: "shop.test"}
PORT = PortConfig(target_port=80, published_port=8080)
HTTPS_PORT = replace(PORT, published_port=443)


def on(address: str) -> PortConfig:
    return replace(PORT, publish_mode="host", host_ip=address)


async def deploy(user: User, image: str, *ports: PortConfig, replicas: int = 1, **changes: Any) -> None:
    """Creates the service web with the image v1, or updates it to another image."""
    await (user.create if image == "v1" else user.update)(
        "web",
        image=image,
        replicas=replicas,
        update_config=UpdateConfig(monitor_ns=60 * SECOND_NS, failure_action="rollback"),
        endpoint_spec=EndpointSpec(ports=ports),
        **changes,
    )
    await user.swarm.clock.advance(20)


async def assert_back(user: User, port: PortConfig, replicas: int = 1) -> None:
    await user.swarm.clock.advance(120)
    found = [(task.spec.container_spec.image, task.ports, task.status.state) for task in user.wanted("web")]
    assert found == [("v1", (port,), TaskState.RUNNING)] * replicas
    assert user.status("web")[0] == "rollback_completed"


async def test_a_rollback_undoes_a_move_to_another_address(user: User) -> None:
    await deploy(user, "v1", on("10.0.0.1"))
    await user.swarm.clock.advance(120)
    service = user.service("web")
    moved = replace(service.spec, endpoint_spec=EndpointSpec(ports=(on("203.0.113.5"),)))
    await user.actions.update("web", service.version.index, moved)
    await user.swarm.clock.advance(120)
    await user.roll_back("web")
    await assert_back(user, on("10.0.0.1"))


@pytest.mark.parametrize(
    ("address", "cause", "expected"),
    [
        ("10.9.9.9", TaskCause.NO_HOST_ADDRESS, ""),
        ("10.0.0.1", TaskCause.NO_IMAGE, "10.0.0.1"),
        ("10.0.0.1", TaskCause.START_FAILED, "10.0.0.1"),
        ("10.0.0.1", TaskCause.NON_ZERO_EXIT, "10.0.0.1"),
        ("10.0.0.1", TaskCause.UNHEALTHY, "10.0.0.1"),
        ("127.0.0.1", TaskCause.NO_HOST_ADDRESS, "127.0.0.1"),
    ],
)
async def test_an_automatic_rollback_drops_only_an_address_that_the_host_lacks(
    user: User, address: str, cause: TaskCause, expected: str
) -> None:
    await deploy(user, "v1", on(""))
    user.swarm.agents.start_s = 40
    await deploy(user, "v2", on(address))
    await fail_while_starting(user, cause)
    await assert_back(user, on(expected))


async def test_an_automatic_rollback_drops_an_address_that_only_some_hosts_have(user: User) -> None:
    await deploy(user, "v1", on(""), replicas=2)
    user.swarm.agents.start_s = 40
    await deploy(user, "v2", on("10.0.0.1"), replicas=2)
    await user.swarm.clock.advance(40)
    assert any(task.ports == (on("10.0.0.1"),) and task.is_serving for task in user.wanted("web"))
    await fail_while_starting(user, TaskCause.NO_HOST_ADDRESS)
    await assert_back(user, on(""), replicas=2)


async def test_an_automatic_rollback_opens_no_port_if_either_of_two_addresses_may_be_wrong(user: User) -> None:
    await deploy(user, "v1", on(""), replace(on(""), published_port=8081))
    user.swarm.agents.start_s = 40
    ports = (on("10.9.9.8"), replace(on("10.9.9.9"), published_port=8081))
    await deploy(user, "v2", *ports)
    await fail_while_starting(user, TaskCause.NO_HOST_ADDRESS)
    await user.swarm.clock.advance(20)
    assert (user.service("web").spec.image, user.service("web").endpoint.ports) == ("v1", ports)


async def fail_while_starting(user: User, cause: TaskCause) -> None:
    [task] = [task for task in user.wanted("web") if not task.is_serving]
    status = replace(task.status.with_error("it failed", cause), state=TaskState.FAILED)
    user.swarm.agents.start_s = 0
    await user.swarm.store.update(lambda tx: tx.update(replace(task, status=status)))


@pytest.mark.parametrize("image", ["crash", "v2"])
@pytest.mark.parametrize(("port", "before", "after"), [(PORT, 6, 1), (on(""), 3, 3)])
async def test_the_replicas_fit_with_a_kept_address(
    user: User, image: str, port: PortConfig, before: int, after: int
) -> None:
    await deploy(user, "v1", port, replicas=before)
    await deploy(user, image, on("127.0.0.1"))
    if image == "v2":
        await user.swarm.clock.advance(120)
        await user.roll_back("web")
    await assert_back(user, on("127.0.0.1"), replicas=after)


async def test_a_rollback_names_the_service_that_an_earlier_release_gave_its_port(user: User) -> None:
    await deploy(user, "v1", PORT, replicas=2, labels=CANARY)
    await deploy(user, "v2", replicas=2, labels=CANARY)
    await user.create("rival", endpoint_spec=EndpointSpec(ports=(replace(PORT, published_port=8081),)))
    rival = user.service("rival")
    spec = replace(rival.spec, endpoint_spec=EndpointSpec(ports=(PORT,)))
    stored = replace(rival, spec=spec, endpoint=replace(rival.endpoint, ports=(PORT,)))
    await user.swarm.store.update(lambda tx: tx.update(stored))
    with pytest.raises(InvalidArgument, match="already in use by service 'rival'"):
        await user.roll_back("web")


@pytest.mark.parametrize("port", [HTTPS_PORT, replace(HTTPS_PORT, publish_mode="host")])
async def test_a_port_of_the_proxy_is_reserved_against_a_domain(user: User, port: PortConfig) -> None:
    await deploy(user, "v1", port, replicas=2, labels=CANARY)
    await deploy(user, "v2", replicas=2, labels=CANARY)
    with pytest.raises(InvalidArgument, match=r"the proxy needs port 443 .* service web"):
        await user.create("site", labels=SITE)
    await user.promote("web")
    assert (await user.create("site", labels=SITE)).endpoint.domains


async def test_canaries_can_exchange_a_port_of_the_proxy_for_a_domain(user: User) -> None:
    await deploy(user, "v1", HTTPS_PORT, replicas=2, labels=CANARY)
    await deploy(user, "v2", replicas=2, labels=CANARY | SITE)
    await user.roll_back("web")
    await assert_back(user, HTTPS_PORT, replicas=2)
