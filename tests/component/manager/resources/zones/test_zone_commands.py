"""``domain zone``, through the real client, gateway, manager and child process, against BIND."""

import asyncio
import shlex
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from support.bind import KEY, READ_ONLY_KEY, SECRET, ZONE, Bind, bind
from support.managers import eventually
from support.stack_world import StackWorld, file_spec, labels, stack_world

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import NodeState, NodeStatus
from pyswarm.manager.cluster.membership.rescue import RescueOrder, carry_out
from pyswarm.manager.monitoring.status.zones import zone_problems
from pyswarm.manager.resources.zones.loop import ZoneLoop

pytestmark = pytest.mark.slow

H1 = "192.0.2.1"


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Bind]:
    with bind(tmp_path / "bind") as running:
        yield running


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[StackWorld]:
    async with stack_world(tmp_path) as running:
        (node,) = running.store.view.nodes.values()
        ready = replace(
            node,
            description=replace(node.description, hostname="h1"),
            spec=replace(node.spec, labels={"pyswarm.public-addr": H1}),
            status=NodeStatus(state=NodeState.READY),
        )
        await running.store.update(lambda tx: tx.update(ready))
        loop = asyncio.create_task(ZoneLoop(running.store, SystemClock()).run())
        yield running
        loop.cancel()
        with suppress(asyncio.CancelledError):
            await loop


async def add_zone(world: StackWorld, server: str, key: str, zone: str = ZONE) -> tuple[int, str, str]:
    name = f"key{len(world.store.view.secrets)}"
    assert (await world.admin("POST", "/secrets/create", file_spec(name, "shop", key))).status == 201
    return await world.api.pyswarm(
        "domain", "zone", "add", zone, "--provider=rfc2136", f"--server={server}", f"--secret={name}"
    )


async def deploy(world: StackWorld, name: str, domains: str, **container: object) -> str:
    template = {"ContainerSpec": {"Image": "busybox", **container}}
    spec = {"Name": name, "Labels": labels("shop") | {"pyswarm.domain": domains}, "TaskTemplate": template}
    return str((await world.admin("POST", "/services/create", spec)).json.get("message", ""))


async def test_names_get_records_and_those_of_others_stay(world: StackWorld, server: Bind) -> None:
    foreign = server.records()
    server.update(f"add {ZONE} 86400 A {H1}")
    assert await deploy(world, "web", f"{ZONE},mail.{ZONE},blog.{ZONE},example.net") == ""

    code, out, err = await add_zone(world, server.server, KEY, "Example.org.")
    assert (code, out) == (0, f"{ZONE}\n")
    assert "mail.example.org has the record A 203.0.113.25" in err
    assert "blog.example.org has the record CNAME pages.example.net" in err
    assert {each.title for each in zone_problems(world.store.view)} == {
        f"Domain {name}.{ZONE} points elsewhere" for name in ("mail", "blog")
    }

    await deploy(world, "new", f"bücher.{ZONE}")
    await eventually(lambda: len(world.store.view.zones.find(ZONE).addrs) == 2, "the new name is stored")
    await eventually(lambda: server.lookup(f"xn--bcher-kva.{ZONE}"), "the new name resolves")
    ours = {f"{ZONE}. 60 A {H1}", f"xn--bcher-kva.{ZONE}. 60 A {H1}"}
    assert server.records() == foreign | ours
    listed = (await world.api.pyswarm("domain", "zone", "ls"))[1]
    assert listed.splitlines()[1].split()[:4] == [ZONE, "rfc2136", "2", "h1"]
    assert SECRET not in (await world.admin("GET", "/pyswarm/zones")).text
    assert (await world.operator("GET", "/pyswarm/zones")).json == []

    assert await world.api.pyswarm("domain", "zone", "rm", ZONE) == (0, f"{ZONE}\n", "")
    assert "not found" in (await world.api.pyswarm("domain", "zone", "rm", ZONE))[2]
    assert server.records() == foreign | ours


async def test_credentials_that_do_not_work_fail_the_command(world: StackWorld, server: Bind) -> None:
    await deploy(world, "web", ZONE)
    for key, address, zone, said in (
        ("a token", server.server, ZONE, "has no TSIG key"),
        (KEY, "", ZONE, "give --server HOST[:PORT]"),
        (f"swarm:AAAA{SECRET}", server.server, ZONE, "cannot read the zone"),
        (KEY, server.server, "example.net", "cannot read the zone"),
    ):
        code, _, err = await add_zone(world, address, key, zone)
        assert (code, said in err, SECRET in err, len(world.store.view.zones)) == (1, True, False, 0), err

    code, _, err = await add_zone(world, server.server, READ_ONLY_KEY)
    assert (code, f"{ZONE}: the server answered the update with REFUSED" in err) == (1, True)
    assert [each.id for each in zone_problems(world.store.view)] == [f"domain/{ZONE}/zone"]
    assert (await add_zone(world, server.server, f"hmac-sha256:swarm:{SECRET}\n"))[0] == 0
    assert (server.lookup(ZONE), list(zone_problems(world.store.view))) == ({H1}, [])


async def test_the_secret_of_a_zone_is_kept_to_admins(world: StackWorld, server: Bind) -> None:
    assert (await add_zone(world, server.server, KEY))[0] == 0
    secret = world.store.view.secrets.find(world.store.view.zones.find(ZONE).spec.secret_id)
    name, update = secret.spec.name, f"/secrets/{secret.id}/update?version={secret.version.index}"
    file = {"Name": "key", "UID": "0", "GID": "0", "Mode": 0o444}
    mounted = [{"SecretID": secret.id, "SecretName": name, "File": file}]

    assert "credentials of a DNS zone" in await deploy(world, "web", "", Secrets=mounted)
    assert (await world.operator("POST", update, file_spec(name, "shop", READ_ONLY_KEY))).status == 403
    assert "has no TSIG key" in (await world.admin("POST", update, file_spec(name, "shop", "nonsense"))).text
    assert "in use by the DNS zone" in (await world.admin("DELETE", f"/secrets/{secret.id}")).text
    assert (await world.operator("DELETE", f"/pyswarm/zones/{ZONE}")).status == 403


async def test_records_with_odd_bytes_and_names_stop_nothing(world: StackWorld, server: Bind) -> None:
    server.update(rf'add old.{ZONE} 60 TXT "gr\252n"', f"add xn--ls8h.{ZONE} 60 A 203.0.113.5")
    foreign = server.records()
    assert await deploy(world, "web", f"xn--a.{ZONE}") == ""
    assert await add_zone(world, server.server, KEY) == (0, f"{ZONE}\n", "")
    assert server.records() == foreign | {f"xn--a.{ZONE}. 60 A {H1}"}


async def test_a_restored_swarm_changes_nothing_until_it_is_told(
    world: StackWorld, server: Bind, tmp_path: Path
) -> None:
    await add_zone(world, server.server, KEY)
    (node,) = world.store.view.nodes.values()
    order = tmp_path / "order"
    order.write_bytes(msgspec.msgpack.encode(RescueOrder("id", H1, restored=True)))
    await carry_out(world.store, order, node.id, f"{H1}:2377")
    await deploy(world, "web", ZONE)
    assert "paused" in (await world.api.pyswarm("domain", "zone", "ls"))[1]

    (problem,) = zone_problems(world.store.view)
    assert (await world.api.pyswarm(*shlex.split(problem.commands[0])[1:]))[0] == 0
    assert (server.lookup(ZONE), list(zone_problems(world.store.view))) == ({H1}, [])
