"""Operators' ``stats``, ``events`` and ``exec``: only for their own stacks, and within their rights."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from docker.errors import APIError
from docker.types import ContainerSpec, Mount, SecretReference, TaskTemplate
from msgspec.structs import replace
from support.control import put_task
from support.user_api import UserApi, serving_users
from urllib3.exceptions import ProtocolError

from pyswarm.common.errors import PermissionDenied
from pyswarm.common.ids import new_id
from pyswarm.common.security.origin import ORIGIN, Origin
from pyswarm.common.types import ContainerStatus, NetworkAttachmentSpec, Task, TaskSpec, TaskState, TaskStatus

SHOP = {"com.docker.stack.namespace": "shop"}
BLOG = {"com.docker.stack.namespace": "blog"}
#: The id that the fake engine gives to whatever it creates.
EXEC = "f" * 64


class Swarm:
    """``root`` is an admin's client; ``ann`` that of an operator of the stack shop, who may exec."""

    def __init__(self, api: UserApi, root: Any, ann: Any) -> None:
        self.api, self.root, self.ann = api, root, ann

    async def container_of(self, name: str, labels: dict[str, str], extra: Any = None, **options: Any) -> str:
        """Creates a service as the admin, with a running task on the gateway's host, and returns the container's
        id. ``extra`` are fields of the container spec that docker-py lacks."""
        template = TaskTemplate(ContainerSpec("busybox", **options))
        template["ContainerSpec"].update(extra or {})
        await asyncio.to_thread(self.root.create_service, template, name=name, labels=labels)
        service, container = self.api.cluster.store.view.services.find(name), name.encode().hex().ljust(64, "0")
        task = Task(
            id=new_id(),
            service_id=service.id,
            service_name=name,
            service_labels=labels,
            slot=1,
            node_id=self.api.rig.node.state.node_id,
            spec=service.spec.task_template,
            status=TaskStatus(state=TaskState.RUNNING, container_status=ContainerStatus(container_id=container)),
        )
        await put_task(self.api.cluster, task)
        return container

    def engine_requests(self) -> list[str]:
        """What the engine was asked about containers and exec instances."""
        seen = (f"{method} /{path.split('/', 2)[2]}" for method, path, _ in self.api.rig.engine.seen)
        return [request for request in seen if " /containers/" in request or " /exec/" in request]


@pytest.fixture
async def swarm(tmp_path: Path) -> AsyncIterator[Swarm]:
    async with serving_users(tmp_path) as api:
        node = api.rig.node
        node.state = replace(node.state, node_id=api.cluster.managers[0].identity.node_id)
        root = api.client(await api.new_user("root", "admin"))
        ann = api.client(await api.new_user("ann", "operator", "--stack", "shop", "--allow", "exec"))
        yield Swarm(api, root, ann)


async def error_of(call: Any, *args: Any, **options: Any) -> tuple[int | None, str]:
    with pytest.raises(APIError) as caught:
        await asyncio.to_thread(call, *args, **options)
    return caught.value.status_code, str(caught.value.explanation)


async def test_containers_of_other_stacks_and_of_the_host_do_not_exist_for_an_operator(swarm: Swarm) -> None:
    ann = swarm.ann
    own, foreign = await swarm.container_of("shop_web", SHOP), await swarm.container_of("blog_web", BLOG)
    swarm.api.rig.engine.answers[f"/containers/{own}/stats"] = {"pids_stats": {"current": 3}}
    assert await asyncio.to_thread(ann.stats, own[:16], stream=False) == {"pids_stats": {"current": 3}}
    assert (await asyncio.to_thread(ann.inspect_container, own))["State"] == {"Running": True}
    for container in (foreign, "started-by-hand"):
        missing = (404, f"No such container: {container}")
        assert await error_of(ann.stats, container, stream=False) == missing
        assert await error_of(ann.inspect_container, container) == missing
        assert await error_of(ann.exec_create, container, "sh") == missing
    assert [request.partition("?")[0] for request in swarm.engine_requests()] == [f"GET /containers/{own}/stats"]


async def test_exec_needs_the_permission_and_is_audited(swarm: Swarm) -> None:
    api, container = swarm.api, await swarm.container_of("shop_web", SHOP)
    bob = api.client(await api.new_user("bob", "operator", "--stack", "shop"))
    assert await error_of(bob.exec_create, container, "sh") == (
        403,
        "user bob may not start processes in containers; "
        "'pyswarm user update bob --allow exec' by an admin allows it",
    )
    assert (await asyncio.to_thread(swarm.ann.exec_create, container, "sh"))["Id"] == EXEC
    assert swarm.engine_requests() == [f"POST /containers/{container}/exec"]
    events = await api.cluster.client().read_audit({"type": ["exec"]})
    assert [(e.attributes["who"], e.attributes["name"][:11], e.attributes["result"]) for e in events] == [
        ("user bob", "shop_web.1.", "permission_denied"),
        ("user ann", "shop_web.1.", "ok"),
    ]


async def test_an_exec_into_another_stack_is_audited_at_whichever_step_it_is_refused(swarm: Swarm) -> None:
    ann, container = swarm.ann, await swarm.container_of("blog_web", BLOG)
    (task,) = swarm.api.cluster.store.view.tasks.values()
    assert (await error_of(ann.inspect_container, task.container_name))[0] == 404
    assert (await error_of(ann.inspect_container, "shop_network"))[0] == 404
    assert (await error_of(ann.exec_create, container, "sh"))[0] == 404
    events = await swarm.api.cluster.client().read_audit({"result": ["not_found"]})
    assert [(e.attributes["who"], e.type, e.action, e.attributes["name"]) for e in events] == [
        ("user ann", "container", "read", task.container_name),
        ("user ann", "container", "exec", container),
    ]


async def test_no_exec_into_a_container_of_no_service(swarm: Swarm) -> None:
    api, container = swarm.api, "c" * 64
    bob = api.client(await api.new_user("bob", "operator", "--allow", "exec"))
    task = Task(
        id=new_id(),
        node_id=api.rig.node.state.node_id,
        spec=TaskSpec(network_attachment_spec=NetworkAttachmentSpec(names=("plain",))),
        status=TaskStatus(state=TaskState.RUNNING, container_status=ContainerStatus(container_id=container)),
    )
    await put_task(api.cluster, task)
    refusal = (403, "exec into a container that belongs to no service needs the role admin")
    assert await error_of(bob.exec_create, container, "sh") == refusal
    assert (await error_of(swarm.ann.exec_create, container, "sh"))[0] == 404
    assert swarm.engine_requests() == []


async def test_the_leader_checks_and_audits_signals(swarm: Swarm) -> None:
    api = swarm.api
    await api.new_user("bob", "operator")
    (bob,) = (user for user in api.cluster.store.view.cluster.access.users if user.name == "bob")
    token = ORIGIN.set(Origin("user bob", certificate=bob.certificate))
    try:
        with pytest.raises(PermissionDenied, match="user bob may not start processes in containers"):
            await api.cluster.client().signal_exec(api.rig.node.state.node_id, EXEC, 15)
    finally:
        ORIGIN.reset(token)
    (event,) = await api.cluster.client().read_audit({"type": ["exec"]})
    assert (event.action, event.attributes["who"], event.attributes["name"]) == ("signal", "user bob", EXEC)


async def test_the_stats_of_a_removed_user_end(swarm: Swarm) -> None:
    api, container = swarm.api, await swarm.container_of("shop_web", SHOP)
    api.rig.engine.coming_events.put_nowait({"pids_stats": {"current": 3}})
    stream = await asyncio.to_thread(swarm.ann.stats, container, decode=True)
    assert await asyncio.to_thread(next, stream) == {"pids_stats": {"current": 3}}
    assert (await api.pyswarm("user", "rm", "ann"))[0] == 0
    with pytest.raises(ProtocolError):
        await asyncio.wait_for(asyncio.to_thread(list, stream), 20)


async def test_an_exec_instance_is_only_for_its_creator_while_their_rights_last(swarm: Swarm) -> None:
    api, ann = swarm.api, swarm.ann
    bob = api.client(await api.new_user("bob", "operator", "--stack", "shop", "--allow", "exec"))
    missing = (404, f"No such exec instance: {EXEC}")
    await asyncio.to_thread(ann.exec_create, await swarm.container_of("shop_web", SHOP), "sh")
    await asyncio.to_thread(ann.exec_resize, EXEC, 24, 80)
    assert await error_of(bob.exec_start, EXEC, detach=True) == missing
    assert await error_of(bob.exec_inspect, EXEC) == missing
    killed = await asyncio.to_thread(bob._post, bob._url(f"/pyswarm/exec/{EXEC}/kill?signal=TERM"))
    assert killed.status_code == 404
    upgraded = await asyncio.to_thread(ann._post, ann._url(f"/exec/{EXEC}/start"), headers={"Upgrade": "h2c"})
    assert upgraded.status_code == 400
    assert (await api.pyswarm("user", "update", "ann", "--allow", ""))[0] == 0
    assert await error_of(ann.exec_start, EXEC, detach=True) == missing
    assert swarm.engine_requests()[1:] == [f"POST /exec/{EXEC}/resize?h=24&w=80"]


async def test_an_operator_starts_no_privileged_process_however_it_is_spelled(swarm: Swarm) -> None:
    ann, container = swarm.ann, await swarm.container_of("shop_web", SHOP)
    url = ann._url(f"/containers/{container}/exec")
    for members in ('"Privileged": true', '"privileged": true', '"Privileged": true, "Privileged": null'):
        answer = await asyncio.to_thread(ann._post, url, data='{"Cmd": ["sh"], ' + members + "}")
        assert (answer.status_code, "exec --privileged needs the role admin" in answer.text) == (403, True)
    body = (
        rb'{"Cmd": ["sh"], "privileged": true, "Privileged": false, "Pr\u0131vileged": true}}{"Privileged": true}'
    )
    await asyncio.to_thread(ann._post, url, data=body)
    assert [body for _, path, body in swarm.api.rig.engine.seen if path.endswith("/exec")] == [b'{"Cmd":["sh"]}']


async def test_no_exec_into_a_task_with_rights_that_the_operator_could_not_grant(swarm: Swarm) -> None:
    ann, root = swarm.ann, swarm.root
    key = (await asyncio.to_thread(root.create_secret, "blog_key", b"hush", labels=BLOG))["ID"]
    for name, options, reason in (
        ("shop_a", {"mounts": [Mount("/host", "/", type="bind")]}, "a bind mount"),
        ("shop_b", {"cap_add": ["NET_ADMIN"]}, "--cap-add"),
        ("shop_c", {"secrets": [SecretReference(key, "blog_key")]}, "secret blog_key"),
        ("shop_d", {"mounts": [Mount("/data", "blog_data")]}, "volume blog_data"),
        ("shop_e", {"extra": {"OomScoreAdj": -1000}}, "--oom-score-adj"),
    ):
        status, said = await error_of(ann.exec_create, await swarm.container_of(name, SHOP, **options), "sh")
        assert (status, reason in said) == (403, True), said

    # The container keeps its mount until the task is replaced.
    service = await asyncio.to_thread(root.inspect_service, "shop_a")
    plain = TaskTemplate(ContainerSpec("busybox"))
    await asyncio.to_thread(
        root.update_service, "shop_a", service["Version"]["Index"], plain, name="shop_a", labels=SHOP
    )
    container = b"shop_a".hex().ljust(64, "0")
    assert "a bind mount" in (await error_of(ann.exec_create, container, "sh"))[1]
    assert swarm.engine_requests() == []

    assert (await swarm.api.pyswarm("user", "update", "ann", "--allow", "exec", "--allow", "bind"))[0] == 0
    assert (await asyncio.to_thread(ann.exec_create, container, "sh"))["Id"] == EXEC
    assert (await swarm.api.pyswarm("swarm", "update", "--disallow", "bind"))[0] == 0
    assert "this swarm's policy" in (await error_of(ann.exec_create, container, "sh"))[1]


async def test_an_operator_gets_the_events_of_their_stacks_and_none_of_the_engine(swarm: Swarm) -> None:
    ann, root = swarm.ann, swarm.root
    swarm.api.cluster.owner.spawn(swarm.api.cluster.managers[0].events.run(), "events")
    swarm.api.rig.engine.events.append({"Type": "container", "Actor": {}, "timeNano": 2 * 10**9})

    async def create(name: str) -> None:
        await asyncio.to_thread(root.create_secret, f"blog_{name}", b"x", labels=BLOG)
        await asyncio.to_thread(root.create_config, f"nobodys_{name}", b"x")
        await asyncio.to_thread(root.create_network, f"shared_{name}", "overlay")
        await asyncio.to_thread(root.create_secret, f"shop_{name}", b"x", labels=SHOP)

    await create("past")
    stream = await asyncio.to_thread(ann.events, since=1, decode=True)
    try:
        await create("live")
        async with asyncio.timeout(20):
            names = [(await asyncio.to_thread(next, stream))["Actor"]["Attributes"]["name"] for _ in range(4)]
    finally:
        stream.close()
    assert names == ["shared_past", "shop_past", "shared_live", "shop_live"]
    assert not [path for _, path, _ in swarm.api.rig.engine.seen if "/events" in path]
    of_engine = {"filters": json.dumps({"type": ["container"]}), "until": "1"}
    assert (await asyncio.to_thread(ann._get, ann._url("/events"), params=of_engine)).status_code == 403
