"""Users of the API over TCP: who is let in, and what each role may see and change."""

import asyncio
from base64 import b64encode
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
from docker.errors import APIError
from docker.types import ConfigReference, ContainerSpec, EndpointSpec, Mount, SecretReference, TaskTemplate
from requests.exceptions import ConnectionError as NoConnection
from support.user_api import UserApi, serving_users

from pyswarm.manager.tasks.orchestrator.version_retention import KEPT_VERSIONS

SHOP = {"com.docker.stack.namespace": "shop"}
BLOG = {"com.docker.stack.namespace": "blog"}


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[UserApi]:
    async with serving_users(tmp_path) as running:
        yield running


async def refused(call: Callable[..., object], *args: Any, **options: Any) -> str:
    """Returns the reason with which a call is refused."""
    with pytest.raises(APIError) as caught:
        await asyncio.to_thread(call, *args, **options)
    assert caught.value.status_code == 403
    return str(caught.value.explanation)


def update_file(client: Any, kind: str, file_id: str, spec: Any) -> Any:
    """Changes a secret or config, as docker-py itself cannot."""
    found = client._get(client._url(f"/{kind}/{file_id}")).json()
    return client._post_json(
        client._url(f"/{kind}/{file_id}/update"), data=spec, params={"version": found["Version"]["Index"]}
    )


def template(*mounts: Mount, **options: Any) -> TaskTemplate:
    networks = options.pop("networks", None)
    return TaskTemplate(ContainerSpec("busybox", mounts=list(mounts), **options), networks=networks)


async def test_a_viewer_sees_the_swarm_and_changes_nothing(api: UserApi) -> None:
    viewer = api.client(await api.new_user("vic", "viewer"))
    root = await api.pyswarm("service", "create", "-d", "--name", "web", "busybox")
    assert root[0] == 0
    (service,) = await asyncio.to_thread(viewer.services)
    assert service["Spec"]["Name"] == "web"
    assert await asyncio.to_thread(viewer.nodes)
    assert await refused(viewer.create_service, template(), name="more") == (
        "user vic has the role viewer, and this needs the role operator"
    )
    assert await refused(viewer.inspect_swarm) == "user vic has the role viewer, and this needs the role admin"
    assert "needs the role admin" in await refused(viewer.containers)
    assert "host's engine need the role admin" in await refused(viewer.images)


async def test_an_operator_changes_only_what_belongs_to_the_own_stacks(api: UserApi) -> None:
    ann = api.client(await api.new_user("ann", "operator", "--stack", "shop"))
    bob = api.client(await api.new_user("bob", "operator"))
    call = asyncio.to_thread
    await call(ann.create_service, template(), name="shop_web", labels=SHOP)
    key = (await call(bob.create_secret, "blog_key", b"hush", labels=BLOG))["ID"]
    await call(bob.create_service, template(), name="blog_web", labels=BLOG)
    await call(bob.create_network, "blog_net", "overlay", labels=BLOG)
    await call(bob.create_network, "shared", "overlay")

    assert [s["Spec"]["Name"] for s in await call(ann.services)] == ["shop_web"]
    assert await call(ann.secrets) == []
    with pytest.raises(APIError, match="service blog_web not found"):
        await call(ann.inspect_service, "blog_web")
    label = "only change what belongs to the stack shop"
    with pytest.raises(APIError, match="service blog_web not found"):
        await call(ann.remove_service, "blog_web")
    assert label in await refused(ann.remove_network, "shared")
    assert label in await refused(ann.create_service, template(), name="free")
    assert label in await refused(ann.create_secret, "free", b"x")
    version = (await call(bob.inspect_secret, key))["Version"]["Index"]
    forged = {"Name": "blog_key", "Labels": SHOP, "Data": "Zm9yZ2Vk"}
    answer = await call(
        ann._post_json, ann._url("/secrets/{0}/update", key), data=forged, params={"version": version}
    )
    assert answer.status_code == 404, "a new version is a change of the secret"
    for guess in ("aHVzaA==", "d3Jvbmc="):
        spec = {"Name": "blog_key", "Labels": BLOG, "Data": guess}
        url = ann._url("/secrets/{0}/update", key)
        guessed = await call(ann._post_json, url, data=spec, params={"version": version})
        assert (guessed.status_code, guessed.text) == (404, answer.text), "a right guess looks like a wrong one"
    stolen = template(secrets=[SecretReference(key, "blog_key")])
    with pytest.raises(APIError, match="secret not found: blog_key"):
        await call(ann.create_service, stolen, name="x", labels=SHOP)
    other = template(networks=[{"Target": "blog_net"}])
    with pytest.raises(APIError, match="network blog_net not found"):
        await call(ann.create_service, other, name="x", labels=SHOP)
    data = template(Mount("/data", "blog_data"))
    assert "may not use volume blog_data" in await refused(ann.create_service, data, name="x", labels=SHOP)
    own = template(Mount("/data", "shop_data"), networks=[{"Target": "shared"}])
    ports = EndpointSpec(ports={8080: 80})
    await call(ann.create_service, own, name="shop_db", labels=SHOP, endpoint_spec=ports)
    await call(ann.remove_service, "shop_web")


async def test_an_operators_services_get_nothing_of_their_hosts_unless_an_admin_allows_it(api: UserApi) -> None:
    ann = api.client(await api.new_user("ann", "operator"))
    host_path = template(Mount("/host", "/", type="bind"))
    assert await refused(ann.create_service, host_path, name="web") == (
        "user ann may not use a bind mount in services; "
        "'pyswarm user update ann --allow bind' by an admin allows it"
    )
    for wrong in (template(cap_add=["NET_ADMIN"]), template(networks=[{"Target": "bridge"}])):
        assert "may not use" in await refused(ann.create_service, wrong, name="web")
    assert (await api.pyswarm("user", "update", "ann", "--allow", "bind"))[0] == 0
    await asyncio.to_thread(ann.create_service, host_path, name="web")
    refusal = await refused(ann.create_service, template(cap_add=["NET_ADMIN"]), name="vpn")
    assert "'pyswarm user update ann --allow bind --allow cap-add'" in refusal
    assert (await api.pyswarm("user", "update", "ann", "--allow", ""))[0] == 0
    # What is there already may still be scaled, but not changed.
    web = await asyncio.to_thread(ann.inspect_service, "web")
    version, spec = web["Version"]["Index"], web["Spec"]
    more = {"Replicated": {"Replicas": 2}}
    await asyncio.to_thread(ann.update_service, "web", version, spec["TaskTemplate"], name="web", mode=more)
    version = (await asyncio.to_thread(ann.inspect_service, "web"))["Version"]["Index"]
    changed = template(Mount("/host", "/", type="bind"), env=["a=b"])
    assert "a bind mount" in await refused(ann.update_service, "web", version, changed, name="web")
    published = {"name": "web", "endpoint_spec": EndpointSpec(ports={8080: 80})}
    assert "a bind mount" in await refused(ann.update_service, "web", version, spec["TaskTemplate"], **published)


async def test_an_operator_cannot_change_what_a_privileged_service_runs(api: UserApi) -> None:
    root = api.client(await api.new_user("root", "admin"))
    ann = api.client(await api.new_user("ann", "operator"))
    script = (await asyncio.to_thread(root.create_config, "script", b"echo 1"))["ID"]
    runs = template(Mount("/host", "/", type="bind"), configs=[ConfigReference(script, "script", "/run.sh")])
    await asyncio.to_thread(root.create_service, runs, name="job")
    answer = await asyncio.to_thread(update_file, ann, "configs", script, {"Name": "script", "Data": "cm0="})
    assert (answer.status_code, "may not use a bind mount" in answer.text) == (403, True)
    answer = await asyncio.to_thread(update_file, root, "configs", script, {"Name": "script", "Data": "cm0="})
    assert answer.status_code == 200


async def test_an_operator_changes_a_secret_of_the_own_stack_often_and_removes_it(api: UserApi) -> None:
    ann = api.client(await api.new_user("ann", "operator", "--stack", "shop"))
    key = (await asyncio.to_thread(ann.create_secret, "shop_key", b"0", labels=SHOP))["ID"]
    for number in range(KEPT_VERSIONS + 2):
        spec = {"Name": "shop_key", "Labels": SHOP, "Data": b64encode(b"more%d" % number).decode()}
        answer = await asyncio.to_thread(update_file, ann, "secrets", key, spec)
        assert (answer.status_code, answer.text) == (200, "")
    await asyncio.to_thread(ann.remove_secret, key)
    assert await asyncio.to_thread(ann.secrets) == []


async def test_a_user_who_was_removed_or_has_a_newer_certificate_is_refused_at_once(api: UserApi) -> None:
    folder = await api.new_user("ann", "admin")
    first = api.client(folder)
    assert await asyncio.to_thread(first.inspect_swarm)
    assert (await api.pyswarm("user", "update", "ann", "--renew", "-o", str(folder)))[0] == 0
    assert "not valid any more" in await refused(first.services)
    second = api.client(folder)
    assert await asyncio.to_thread(second.containers, all=True) is not None, "an admin uses the engine"
    assert (await api.pyswarm("user", "rm", "ann"))[0] == 0
    assert "not valid any more" in await refused(second.services)


async def test_users_are_listed_with_their_rights_and_mistakes_are_named(api: UserApi) -> None:
    await api.new_user("ann", "operator", "--stack", "shop", "--stack", "blog", "--allow", "bind")
    code, out, _ = await api.pyswarm("user", "ls", "--format", "{{.Name}} {{.Role}} {{.Stacks}} {{.Allowed}}")
    assert (code, out) == (0, "ann operator shop,blog bind\n")
    for args, said in (
        (("ann", "--role", "viewer"), "user ann already exists"),
        (("bob", "--role", "king"), 'invalid role "king": it must be viewer, operator or admin'),
        (("a b", "--role", "viewer"), 'invalid user name "a b"'),
        (("bob", "--role", "operator", "--allow", "all"), 'there is no permission "all"'),
        (("bob", "--role", "admin", "--stack", "shop"), "an admin may do everything"),
    ):
        code, _, err = await api.pyswarm("user", "create", *args, "-o", str(api.rig.socket.parent / "files"))
        assert code == 1
        assert said in err
    code, _, err = await api.pyswarm("user", "rm", "bob")
    assert (code, err) == (1, "Error response from daemon: user bob not found\n")


async def test_before_there_are_users_nobody_is_let_in(api: UserApi, tmp_path: Path) -> None:
    (tmp_path / "other").mkdir()
    async with serving_users(tmp_path / "other") as other:
        folder = await other.new_user("ann", "viewer")
    with pytest.raises(NoConnection):
        await asyncio.to_thread(api.client(folder).services)
