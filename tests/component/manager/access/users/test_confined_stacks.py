"""Where stacks meet: names that are taken, and what an admin shares between them on purpose."""

import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.stack_world import Response, StackWorld, file_spec, labels, stack_world
from support.virtual_clock import VirtualClock
from support.volume_hosts import running

from pyswarm.common.errors import AlreadyExists, PermissionDenied
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.origin import ORIGIN, Origin
from pyswarm.common.types import (
    ContainerSpec,
    Driver,
    Mount,
    ServiceSpec,
    TaskSpec,
    UpdateStatus,
    User,
    VolumeOptions,
)
from pyswarm.manager.access.users import UserActions


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[StackWorld]:
    async with stack_world(tmp_path) as running_world:
        yield running_world


def service(name: str, stack: str, *networks: Any, **container: Any) -> dict[str, Any]:
    attached = [{"Target": one} if isinstance(one, str) else one for one in networks]
    template = {"ContainerSpec": {"Image": "busybox", **container}, "Networks": attached}
    return {"Name": name, "Labels": labels(stack), "TaskTemplate": template}


def volume(name: str, stack: str | None = None) -> list[dict[str, Any]]:
    """With ``stack``, as ``stack deploy`` mounts a volume that is not external."""
    options = {"Labels": labels(stack)} if stack is not None else {}
    return [{"Type": "volume", "Source": name, "Target": "/data", "VolumeOptions": options}]


def refusal(response: Response) -> tuple[int, str]:
    return response.status, response.json["message"]


async def update(world: StackWorld, name: str, **changes: Any) -> Response:
    found = (await world.operator("GET", f"/services/{name}")).json
    path = f"/services/{name}/update?version={found['Version']['Index']}"
    return await world.operator("POST", path, {**found["Spec"], **changes})


async def test_a_deployment_names_what_another_stack_has_taken(world: StackWorld) -> None:
    async def taken(stack: str, *networks: Any, **container: Any) -> tuple[int, str]:
        return refusal(await world.deploy(stack, [service(f"{stack}_db", stack, *networks, **container)]))

    await world.operator("POST", "/secrets/create", file_spec("blog_pw", "shop", "mine"))
    assert await taken("blog") == (
        409,
        "secret blog_pw belongs to the stack shop: remove it, choose another name, or declare it as external",
    )
    data = volume("shop_eu_data")
    assert (await world.operator("POST", "/services/create", service("shop_x", "shop", Mounts=data))).status == 201
    await world.operator("DELETE", "/services/shop_x")
    status, message = await taken("shop_eu", Mounts=data)
    assert (status, message.startswith("volume shop_eu_data belongs to the stack shop:")) == (409, True)
    external = service("backup_all", "backup", Mounts=data)
    assert (await world.deploy("backup", [external])).status == 201
    assert (await world.operator("POST", "/services/create", service("shop_x", "shop", Mounts=data))).status == 201


async def test_stacks_without_a_limited_operator_share_names_as_before(world: StackWorld) -> None:
    await world.admin("POST", "/secrets/create", file_spec("blog_pw", "news", "shared"))
    aliased = service("news_db", "news", {"Target": "shared", "Aliases": ["blog_db"]})
    assert (await world.admin("POST", "/services/create", aliased)).status == 201
    assert (await world.deploy("blog", [service("blog_db", "blog", "shared")])).status == 201


async def test_an_alias_gets_no_requests_that_a_third_stack_sends_to_another_stack(world: StackWorld) -> None:
    aliased = service("shop_x", "shop", {"Target": "shared", "Aliases": ["blog_db"]})
    assert (await world.operator("POST", "/services/create", aliased)).status == 201
    for stack in ("blog", "news"):
        assert (await world.deploy(stack, [service(f"{stack}_db", stack, "shared")])).status == 201
    assert not world.readable()["shop_x"]["requests for"]


async def test_an_admins_stack_shares_by_name_what_no_operator_can_have_planted(world: StackWorld) -> None:
    await world.admin("POST", "/secrets/create", file_spec("shop_pw", "news", "old"))
    assert (await world.deploy("shop", [service("shop_db", "shop", Mounts=volume("shop_data"))])).status == 201
    secret = (await world.admin("GET", "/secrets/shop_pw")).json
    assert secret["Spec"]["Labels"] == labels("news")
    assert world.readable()["shop_db"]["files"][0] == b"content of shop"
    backup = service("backup_all", "backup", Mounts=volume("shop_data", "backup"))
    assert (await world.deploy("backup", [backup])).status == 201


async def test_what_a_removed_operator_left_is_not_adopted(world: StackWorld) -> None:
    await world.operator("POST", "/secrets/create", file_spec("blog_pw", "shop", "mine"))
    await world.operator("POST", "/services/create", service("shop_x", "shop", Mounts=volume("shop_eu_data")))
    assert (await world.api.pyswarm("user", "rm", "ann"))[0] == 0
    for stack in ("blog", "shop_eu"):
        wanted = service(f"{stack}_db", stack, Mounts=volume(f"{stack}_data", stack))
        assert "belongs to the stack shop:" in (await world.deploy(stack, [wanted])).text


async def test_a_volume_with_an_empty_stack_label_stays_its_stacks(world: StackWorld) -> None:
    await world.operator("POST", "/services/create", service("shop_x", "shop", Mounts=volume("shop_eu_data", "")))
    assert (await world.operator("DELETE", "/services/shop_x")).status == 200
    wanted = service("shop_eu_db", "shop_eu", Mounts=volume("shop_eu_data", "shop_eu"))
    assert "belongs to the stack shop:" in (await world.deploy("shop_eu", [wanted])).text


async def test_an_operator_depends_on_a_service_of_the_own_stack_that_comes_later(world: StackWorld) -> None:
    def depending(name: str, on: str) -> dict[str, Any]:
        return {**service(name, "shop"), "Pyswarm": {"DependsOn": [{"Service": on, "Condition": "started"}]}}

    created = await world.operator("POST", "/services/create", depending("shop_web", "shop_db"))
    assert (created.status, "there is no service shop_db yet" in created.text) == (201, True)
    assert refusal(await world.operator("POST", "/services/create", depending("shop_x", "db"))) == (
        404,
        "depends-on: service db not found: create it first, or give it a name that begins with shop_",
    )
    await world.admin("POST", "/services/create", service("shop_eu_db", "shop_eu"))
    warned = await world.admin("POST", "/services/create", depending("shop_y", "shop_eu_db"))
    assert "does not count as a dependency" in warned.text
    assert "there is no service shop_eu_db yet" in (await update(world, "shop_y")).text


async def test_what_an_admin_shares_works_and_errors_name_nothing_of_the_other_stack(world: StackWorld) -> None:
    subnet = {"IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}]}, "Driver": "overlay"}
    await world.admin("POST", "/networks/create", {"Name": "edge_web", "Labels": labels("edge"), **subnet})
    mine = {"Name": "shop_net", "Labels": labels("shop"), "Driver": "overlay"}
    overlap = await world.operator("POST", "/networks/create", mine | subnet)
    assert refusal(overlap)[1].endswith("10.9.0.0/24 overlaps a network of another stack")

    await world.admin("POST", "/services/create", service("shop_web", "shop", "edge_web"))
    assert (await update(world, "shop_web", Mode={"Replicated": {"Replicas": 3}})).status == 200
    other_image = service("shop_web", "shop", "edge_web", Image="other")["TaskTemplate"]
    assert "may not use network edge_web" in (await update(world, "shop_web", TaskTemplate=other_image)).text

    await world.operator("POST", "/networks/create", mine)
    key = (await world.operator("POST", "/secrets/create", file_spec("shop_key", "shop", "1"))).json["ID"]
    secrets = [{"SecretID": key, "SecretName": "shop_key", "File": {"Name": "key"}}]
    proxy = service("edge_proxy", "edge", "shop_net", "edge_web", Secrets=secrets)
    assert (await world.admin("POST", "/services/create", proxy)).status == 201
    for path in ("/networks/shop_net", "/secrets/shop_key"):
        assert refusal(await world.operator("DELETE", path))[1].endswith("is in use outside its stack")
    version = (await world.operator("GET", "/secrets/shop_key")).json["Version"]["Index"]
    path = f"/secrets/shop_key/update?version={version}"
    assert refusal(await world.operator("POST", path, file_spec("shop_key", "shop", "2"))) == (
        403,
        "user ann may not update this secret: a service of another stack uses it; ask an admin",
    )

    # Beside canaries without the secret, the other replicas would still get its new content.
    found = (await world.admin("GET", "/services/edge_proxy")).json
    release = service("edge_proxy", "edge", "shop_net", "edge_web", Image="other")
    release["Labels"] = labels("edge") | {"pyswarm.update.canary": "1"}
    updated = await world.admin(
        "POST", f"/services/edge_proxy/update?version={found['Version']['Index']}", release
    )
    assert updated.status == 200
    assert (await world.operator("POST", path, file_spec("shop_key", "shop", "2"))).status == 403


async def test_templates_beyond_the_limit_are_refused_before_any_is_filled_in(world: StackWorld) -> None:
    mounts = [{"Type": "volume", "Source": "blog_" + "{{.Task.Slot}}" * 16, "Target": f"/{n}"} for n in range(500)]
    response = await world.operator("POST", "/services/create", service("shop_x", "shop", Mounts=mounts))
    assert (response.status, "steps together" in response.text) == (400, True)


async def test_a_volume_that_only_an_engine_knows_stays_its_stacks() -> None:
    async with running(1) as (cluster, (host,)):
        host.has("shop_eu_files", labels=labels("shop_eu"), options={"type": "tmpfs", "o": "size=7m"})
        host.has("shop_files", labels=labels("shop"))
        ann = User(name="ann", role="operator", stacks=("shop",))
        made = await UserActions(cluster.store, VirtualClock()).create(ann, new_key_and_request()[1])
        assert made.user is not None

        def mounting(source: str, **options: str) -> ServiceSpec:
            given = VolumeOptions(driver_config=Driver(options=options)) if options else None
            mount = Mount(type="volume", source=source, target="/data", volume_options=given)
            container = ContainerSpec(image="busybox", mounts=(mount,))
            return ServiceSpec(
                name="shop_x", labels=labels("shop"), task_template=TaskSpec(container_spec=container)
            )

        client, token = cluster.client(), ORIGIN.set(Origin("user ann", "", made.user.certificate))
        try:
            for spec in (mounting("shop_eu_files"), mounting("shop_eu_files", type="tmpfs")):
                with pytest.raises(PermissionDenied, match="may not use volume shop_eu_files"):
                    await client.create_service(spec)
            await client.create_service(mounting("shop_files"))
        finally:
            ORIGIN.reset(token)


async def test_an_admins_stack_adopts_no_volume_that_an_operator_left_on_an_engine() -> None:
    async with running(1) as (cluster, (host,)):
        host.has("shop_eu_filled", "shop_eu_by_hand")
        host.has("shop_eu_files", labels=labels("shop"))
        host.has("shop_eu_own", labels=labels("shop_eu"))
        ann = User(name="ann", role="operator", stacks=("shop",))
        await UserActions(cluster.store, VirtualClock()).create(ann, new_key_and_request()[1])

        async def create(source: str, *, is_external: bool = False) -> None:
            options = None if is_external else VolumeOptions(labels=labels("shop_eu"))
            mount = Mount(type="volume", source=source, target="/data", volume_options=options)
            template = TaskSpec(container_spec=ContainerSpec(image="busybox", mounts=(mount,)))
            spec = ServiceSpec(name=source, labels=labels("shop_eu"), task_template=template)
            await cluster.client().create_service(spec)

        with pytest.raises(AlreadyExists, match="stack shop: choose another name, declare it as external, or"):
            await create("shop_eu_filled")
        with pytest.raises(AlreadyExists, match="stack shop: choose another name, or remove it"):
            await create("shop_eu_files")
        await create("shop_eu_own")
        await create("shop_eu_by_hand", is_external=True)


async def test_an_operator_joins_only_networks_of_services_that_they_could_create(world: StackWorld) -> None:
    async def join(owner: str) -> Response:
        spec = service("shop_app", "shop", "none")
        spec["TaskTemplate"]["Pyswarm"] = {"NetworkService": owner}
        return await world.operator("POST", "/services/create", spec)

    await world.admin("POST", "/services/create", service("blog_vpn", "blog"))
    await world.admin("POST", "/services/create", service("shop_vpn", "shop", CapabilityAdd=["CAP_NET_ADMIN"]))
    for name in ("blog_vpn", "blog_absent"):
        assert refusal(await join(name)) == (
            400,
            f"shop_app cannot use the network of {name}: only services of one stack can share a network",
        )
    status, message = refusal(await join("shop_vpn"))
    assert (status, "may not use the network of shop_vpn, which has --cap-add" in message) == (403, True)
    await world.operator("POST", "/services/create", service("shop_web", "shop"))
    assert (await join("shop_web")).status == 201


def sidecar(name: str, owner: str) -> dict[str, Any]:
    spec = service(name, "shop", "none")
    spec["TaskTemplate"]["Pyswarm"] = {"NetworkService": owner}
    return spec


async def test_a_sidecar_does_not_lead_an_operator_into_the_network_of_another_stack(world: StackWorld) -> None:
    await world.admin("POST", "/networks/create", {"Name": "far", "Driver": "overlay", "Labels": labels("blog")})
    assert (await world.admin("POST", "/services/create", service("shop_web", "shop", "far"))).status == 201
    assert (await world.admin("POST", "/services/create", sidecar("shop_early", "shop_web"))).status == 201
    refused = (
        403,
        "user ann may not use the network of shop_web: that has network far, "
        "which does not belong to the stack shop",
    )
    assert refusal(await world.operator("POST", "/services/create", sidecar("shop_side", "shop_web"))) == refused

    async def update(spec: dict[str, Any]) -> Response:
        version = world.store.view.services.find(spec["Name"]).version.index
        return await world.operator("POST", f"/services/{spec['Name']}/update?version={version}", spec)

    changed = sidecar("shop_early", "shop_web")
    changed["TaskTemplate"]["ContainerSpec"]["Args"] = ["scan"]
    assert refusal(await update(changed)) == refused
    # The update that takes the network away may still be rolled back.
    assert (await update(service("shop_web", "shop"))).status == 200
    assert refusal(await update(changed)) == refused
    done = replace(world.store.view.services.find("shop_web"), update_status=UpdateStatus(state="completed"))
    await world.store.update(lambda tx: tx.update(done))
    assert (await update(changed)).status == 200


async def admin_update(world: StackWorld, spec: dict[str, Any], query: str = "") -> Response:
    version = world.store.view.services.find(spec["Name"]).version.index
    return await world.admin("POST", f"/services/{spec['Name']}/update?version={version}{query}", spec)


async def test_an_operators_sidecar_gets_no_network_that_an_admin_gives_its_owner(world: StackWorld) -> None:
    await world.admin("POST", "/networks/create", {"Name": "far", "Driver": "overlay", "Labels": labels("blog")})
    assert (await world.operator("POST", "/services/create", sidecar("shop_side", "shop_web"))).status == 201
    near, far = service("shop_web", "shop", "shared"), service("shop_web", "shop", "shared", "far")
    refused = await world.admin("POST", "/services/create", far)
    assert "shop_web cannot join network far of another stack" in refused.json["message"]
    assert "'pyswarm service rm shop_side'" in refused.json["message"]
    assert (await world.admin("POST", "/services/create", near)).status == 201
    assert refusal(await admin_update(world, far)) == refusal(refused)

    # The remedy works, and a sidecar that the admin has chosen does not hinder later updates.
    assert (await world.admin("DELETE", "/services/shop_side")).status == 200
    assert (await admin_update(world, far)).status == 200
    assert (await world.admin("POST", "/services/create", sidecar("shop_side", "shop_web"))).status == 201
    assert (await admin_update(world, service("shop_web", "shop", "shared", "far", Args=["new"]))).status == 200

    assert (await admin_update(world, near)).status == 200
    assert refusal(await admin_update(world, near, "&rollback=previous")) == refusal(refused)


async def test_a_service_that_may_roll_back_to_a_sidecar_counts_as_one(world: StackWorld) -> None:
    await world.admin("POST", "/networks/create", {"Name": "far", "Driver": "overlay", "Labels": labels("blog")})
    await world.operator("POST", "/services/create", sidecar("shop_side", "shop_web"))
    template = {**service("shop_side", "shop")["TaskTemplate"], "Pyswarm": {}}
    assert (await update(world, "shop_side", TaskTemplate=template)).status == 200
    refused = await world.admin("POST", "/services/create", service("shop_web", "shop", "far"))
    assert "'pyswarm service rm shop_side'" in refused.json["message"]


async def test_the_sidecars_of_a_stack_without_limited_operators_get_any_network(world: StackWorld) -> None:
    await world.admin("POST", "/networks/create", {"Name": "far", "Driver": "overlay", "Labels": labels("shop")})
    unlimited = {**sidecar("blog_side", "blog_web"), "Labels": labels("blog")}
    assert (await world.admin("POST", "/services/create", unlimited)).status == 201
    assert (await world.admin("POST", "/services/create", service("blog_web", "blog", "far"))).status == 201


async def test_an_admin_deploys_a_project_whose_sidecar_needs_the_network_of_another_stack(
    world: StackWorld, tmp_path: Path
) -> None:
    await world.admin("POST", "/networks/create", {"Name": "far", "Driver": "overlay", "Labels": labels("blog")})
    project = tmp_path / "compose.yaml"

    async def up(network: str) -> tuple[int, str, str]:
        services = {
            "agent": {"image": "busybox", "network_mode": "container:gateway"},
            "web": {"image": "busybox", "container_name": "gateway", "networks": [network]},
        }
        project.write_text(json.dumps({"services": services, "networks": {network: {"external": True}}}))
        return await world.api.pyswarm("compose", "-p", "shop", "-f", str(project), "up", "--detach")

    code, _, errors = await up("shared")
    assert code == 0, errors
    code, _, errors = await up("far")
    assert (code, "'pyswarm service rm shop_agent'" in errors) == (1, True)
    await world.api.pyswarm("service", "rm", "shop_agent")
    code, _, errors = await up("far")
    assert code == 0, errors
