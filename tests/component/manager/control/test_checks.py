"""Specs are checked beside the leader's event loop, and against what their services have already."""

import asyncio
import threading

import pytest
from msgspec.structs import replace
from support.control import service_spec, with_replicas
from support.managers import TestCluster

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.ids import new_id
from pyswarm.common.security.origin import ORIGIN, Origin
from pyswarm.common.types import ContainerSpec, NetworkAttachmentConfig, NetworkSpec, Policy, Service, TaskSpec
from pyswarm.manager.control.validate import specs
from pyswarm.manager.control.validate.thread import run_check


async def test_no_spec_is_checked_on_the_event_loop(cluster: TestCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    threads: list[int] = []
    for check in ("check_service", "check_cluster"):
        monkeypatch.setattr(specs, check, lambda *_specs: threads.append(threading.get_ident()))
    client, spec = cluster.client(), service_spec("web")
    created = await client.create_service(spec)
    await client.update_service("web", created.version.index, with_replicas(spec, 2))
    await client.check_stack([], [], [spec])
    await client.update_cluster(spec=(await client.get_cluster()).spec)
    assert len(threads) == 4
    assert threading.get_ident() not in threads


async def test_a_stack_is_refused_for_its_first_wrong_part(cluster: TestCluster) -> None:
    client, web, invalid = cluster.client(), service_spec("web"), service_spec("a b")
    unattachable = replace(
        web, task_template=replace(web.task_template, networks=(NetworkAttachmentConfig(target="no"),))
    )
    assert (await client.check_stack([], [NetworkSpec(name="app")], [web, invalid]))[:2] == ("service", "a b")
    assert await client.check_stack([], [], [unattachable, invalid]) == ("service", "web", "network no not found")


async def test_callers_take_turns() -> None:
    all_have_asked, order = threading.Event(), list[str]()

    def check(name: str) -> None:
        assert all_have_asked.wait(30)
        order.append(name)

    async def ask(origin: Origin) -> None:
        ORIGIN.set(origin)
        await run_check(check, origin.who)

    callers = [Origin("ann", certificate="of-ann")] * 3 + [Origin("root")]
    asking = asyncio.gather(*map(ask, callers))
    asyncio.get_running_loop().call_soon(all_have_asked.set)
    await asking
    assert order == ["ann", "root", "ann", "ann"]


async def test_a_service_with_values_of_an_earlier_release_can_be_changed(cluster: TestCluster) -> None:
    container = ContainerSpec(image="busybox", env=("A=\0",), hostname="a\nb")
    spec = replace(service_spec("web"), task_template=TaskSpec(container_spec=container))
    await cluster.store.update(lambda tx: tx.create(Service(id=new_id(), spec=spec)))
    client = cluster.client()
    stored = await client.get_service("web")
    scaled = await client.update_service("web", stored.version.index, with_replicas(stored.spec, 5))
    assert (scaled.spec.replicas, scaled.spec.task_template.container_spec) == (5, container)
    assert await client.check_stack([], [], [spec]) == ("", "", "")
    with pytest.raises(InvalidArgument, match="invalid host name"):
        await client.create_service(replace(spec, name="copy"))
    await client.remove_service("web")
    assert await client.list_services() == []


async def test_the_values_of_a_policys_constraints_are_limited(cluster: TestCluster) -> None:
    client = cluster.client()
    spec = (await client.get_cluster()).spec
    hosts = ("node.hostname in (" + ",".join(["a"] * 2501) + ")",)
    policy = Policy(nodes={"device": hosts, "privileged": hosts})
    with pytest.raises(InvalidArgument, match="the constraints have 5002 values, at most 5000"):
        await client.update_cluster(spec=replace(spec, pyswarm=replace(spec.pyswarm, policy=policy)))
