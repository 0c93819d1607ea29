"""Fixed addresses, with the real client, gateway and leader on simulated hosts."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import msgspec
import pytest
from support.repository import ROOT
from support.simulated.addresses import watch_addresses
from support.simulated.admin import suggested_in
from support.simulated.agents import DOWN_AFTER_S
from support.simulated.model import Model
from support.simulated.world import PROJECT, World, simulated_swarm

from pyswarm.cli.commands.service.commands import scale_service
from pyswarm.cli.composefile.cluster.addresses import SwarmNetwork
from pyswarm.cli.deploy.current import networks
from pyswarm.common.types import Endpoint, NetworkAttachmentConfig, Service, ServiceSpec, Task, TaskSpec
from pyswarm.gateway.docker_json.kept_options import with_fixed_addresses
from pyswarm.gateway.docker_json.specs import read_service, service_spec
from pyswarm.manager.cluster.overlaymap.map import OverlayMap
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.resources.allocator.attachments import AttachmentRequest, attachment

pytestmark = pytest.mark.slow

SUBNET, FIXED = "172.29.0.0/24", "172.29.0.2"
DNS, APP = f"{PROJECT}_dns", f"{PROJECT}_app"
EXTERNAL = {"name": "lan", "external": True}
CREATE = "service create -d --no-resolve-image --constraint node.role==worker --name"


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    violations: list[str] = []
    with simulated_swarm(tmp_path, 1, Model()) as running:
        watch_addresses(running, violations)
        yield running
    assert not violations


def run(world: World, command: str, *, is_ok: bool = True, wait_s: float = 10) -> str:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok is is_ok, outcome.output
    world.wait(wait_s)
    return outcome.output


def at(address: str, **keys: Any) -> dict[str, Any]:
    return {"networks": {"default": {"ipv4_address": address}}, **keys}


def pool(**keys: str) -> dict[str, Any]:
    return {"ipam": {"config": [{"subnet": SUBNET, **keys}]}}


def up(
    world: World,
    network: dict[str, Any],
    options: str = "--remove-orphans",
    /,
    *,
    is_ok: bool = True,
    **services: dict[str, Any],
) -> str:
    common = {"image": "web", "pull_policy": "never", "restart": "always"}
    world.write_project(
        {name: common | keys for name, keys in services.items()}, {}, networks={"default": network}
    )
    return run(world, f"compose up -d --verbose {options}", is_ok=is_ok)


def task_of(world: World, name: str) -> Task:
    (task,) = (task for task in world.store.view.tasks.values() if task.service_name == name and task.is_serving)
    return task


def serving_count(world: World) -> int:
    return sum(task.is_serving for task in world.store.view.tasks.values())


def address_of(world: World, name: str) -> str:
    return task_of(world, name).networks[0].addr.partition("/")[0]


def create_dns(world: World, options: str = "") -> None:
    run(world, f"network create -d overlay --subnet {SUBNET} --aux-address printer=172.29.0.77 lan")
    run(world, f"{CREATE} dns --network name=lan,ip={FIXED} {options} web")


def test_the_address_follows_the_service(world: World) -> None:
    create_dns(world, "--update-order start-first")
    seen = [task_of(world, "dns")]
    run(world, "service update -d --force dns")
    seen.append(task_of(world, "dns"))
    run(world, f"node update --availability drain --drain-order start-first {seen[-1].node_id}")
    seen.append(task_of(world, "dns"))
    world.run(world.lose(world.host(seen[-1].node_id)))
    world.wait(DOWN_AFTER_S + 10)
    seen.append(task_of(world, "dns"))

    assert len({task.id for task in seen}) == 4
    assert {task.networks[0].addr for task in seen} == {f"{FIXED}/24"}
    overlay = OverlayMap(world.store)
    list(overlay.scan_all())
    assert [endpoint.endpoint_id for endpoint in overlay.state.endpoints.values()] == [seen[-1].id]
    (place,) = overlay.state.services[seen[0].service_id].networks
    assert (place.vip, place.fixed) == ("", FIXED)


def test_an_address_that_cannot_be_had_is_refused(world: World) -> None:
    create_dns(world)
    for options, why in (
        (FIXED, "is in use by service 'dns'"),
        ("172.29.1.2", "is outside the subnet"),
        ("172.29.0.1", "is the gateway's"),
        ("172.29.0.255", "first or last"),
        ("172.29.0.77", "auxiliary address printer"),
        ("fd00::1", "is not an IPv4 address"),
        ("172.29.0.9 --replicas 2", "one replica"),
        ("172.29.0.9 --mode global", "one replica"),
    ):
        (line,) = run(world, f"{CREATE} other --network name=lan,ip={options} web", is_ok=False).splitlines()
        assert why in line
    assert "one replica" in run(world, "service scale -d dns=2", is_ok=False)
    assert [service.spec.replicas for service in world.store.view.services.values()] == [1]


def test_an_address_can_be_taken_only_from_the_services_own_task(world: World) -> None:
    create_dns(world)
    run(world, f"{CREATE} app --network lan web")
    create = f"{CREATE} other --network name=lan,ip={address_of(world, 'app')} web"
    (advice,) = suggested_in(run(world, create, is_ok=False))
    run(world, " ".join(advice))
    run(world, create)

    own = address_of(world, "app")
    run(world, f"service update -d --network-rm lan --network-add name=lan,ip={own} app")
    assert list(task_of(world, "app").spec.fixed_addresses.values()) == [own]


def test_the_next_owner_waits_for_a_task_that_stops(world: World) -> None:
    create_dns(world)
    world.host(task_of(world, "dns").node_id).stop_s = 8
    run(world, "service rm dns", wait_s=0)
    run(world, f"{CREATE} next --network name=lan,ip={FIXED} web", wait_s=1)
    assert "is still in use by task" in run(world, "service ps --no-trunc next")
    assert address_of(world, "next") == FIXED


def test_a_client_that_does_not_know_the_address_keeps_it(world: World) -> None:
    create_dns(world)
    present, lan = world.store.view.services.find("dns").spec, world.store.view.networks.find("lan")
    for sent, kept in (
        ({"Target": lan.id}, FIXED),
        ({"Target": "lan"}, FIXED),
        ({"Target": "lan", "IPv4Address": ""}, ""),
    ):
        raw = {"TaskTemplate": {"Networks": [sent]}}
        spec = with_fixed_addresses(service_spec(raw), read_service(raw), present, [lan])
        assert spec.task_template.networks[0].ipv4_address == kept


def test_a_project_reserves_and_changes_its_addresses(world: World) -> None:
    up(world, pool(), app={}, dns=at(FIXED, profiles=["later"]))
    up(world, pool(), app={}, dns=at(FIXED))
    assert address_of(world, DNS) == FIXED
    assert "is up to date" in run(world, "compose up -d")

    up(world, pool(), app=at(FIXED), dns=at("172.29.0.9"))
    assert (address_of(world, APP), address_of(world, DNS)) == (FIXED, "172.29.0.9")
    assert "other settings (ipam)" in up(world, pool(gateway="172.29.0.99"), app={}, is_ok=False)


def test_a_range_leaves_the_first_address_to_a_service(world: World) -> None:
    up(world, pool(ip_range="172.29.0.64/27"), app={}, dns=at("172.29.0.1"))
    assert (address_of(world, APP), address_of(world, DNS)) == ("172.29.0.65", "172.29.0.1")


@pytest.mark.parametrize(
    ("address", "keys", "why"),
    [
        (FIXED, {"scale": 2}, "one replica"),
        ("10.1.1.1", {}, "outside the subnet"),
        ("172.29.0.9", {}, "app and dns"),
    ],
)
def test_a_project_is_refused_only_if_it_needs_the_address(
    world: World, address: str, keys: Any, why: str
) -> None:
    dns, app = at(address, **keys), at("172.29.0.9")
    (line,) = up(world, pool(), dns=dns, app={**app, "dns": address}, is_ok=False).splitlines()
    assert why in line
    assert not list(world.store.view.services.values())
    assert why in up(world, pool(), dns=dns, app=app)


@pytest.mark.parametrize("keys", [{"gateway": "x"}, {"ip_range": "10.0.0.0/8"}, {"ip_range": "172.29.0.4/32"}])
def test_an_unusable_gateway_or_range_gets_a_notice(world: World, keys: dict[str, str]) -> None:
    assert f"{next(iter(keys))} is ignored" in up(world, pool(**keys), app={})


@pytest.mark.parametrize("network", [pool(gateway="172.29.0.254"), EXTERNAL])
def test_what_was_deployed_without_addresses_stays_until_down_and_up(world: World, network: Any) -> None:
    if network is EXTERNAL:
        run(world, f"network create -d overlay --subnet {SUBNET} lan")
    with mock.patch.object(networks, "known_networks", return_value={"default": SwarmNetwork("it is unknown")}):
        assert "it is unknown" in up(world, network, dns=at("172.29.0.9"))
    before = task_of(world, DNS).id

    assert "apply the addresses" in run(world, "compose up -d")
    assert task_of(world, DNS).id == before
    assert "is ignored" not in run(world, "compose config")
    run(world, "compose down")
    run(world, "compose up -d")
    assert address_of(world, DNS) == "172.29.0.9"
    assert "is up to date" in run(world, "compose up -d")


def test_an_unneeded_address_that_another_project_has_gets_a_notice(world: World) -> None:
    create_dns(world)
    assert f"{FIXED} is in use" in up(world, EXTERNAL, app=at(FIXED))


def test_an_ignored_range_stays_ignored_when_the_project_shrinks(world: World) -> None:
    network = pool(ip_range="172.29.0.8/29")
    assert "too small" in up(world, network, app={"scale": 4})
    assert "apply the addresses" in up(world, network, app={})


def test_an_unneeded_address_that_the_project_uses_gets_a_notice(world: World) -> None:
    up(world, pool(), app={})
    before, address = task_of(world, APP).id, address_of(world, APP)
    assert f"in use by {APP}" in up(world, pool(), app={}, dns=at(address, dns=address), is_ok=False)
    assert "apply the addresses" in up(world, pool(), app={}, dns=at(address))
    assert task_of(world, APP).id == before

    up(world, pool(), app=at(address))
    assert list(task_of(world, APP).spec.fixed_addresses.values()) == [address]
    assert f"in use by {APP}" in up(world, pool(), app=at(address, profiles=["other"]), dns=at(address))
    run(world, "compose down")
    run(world, "compose up -d")
    assert list(task_of(world, DNS).spec.fixed_addresses.values()) == [address]


def test_the_address_survives_scaling_a_new_name_and_its_rollback(world: World) -> None:
    up(world, pool(), dns=at(FIXED))
    assert "one replica" in run(world, "compose up -d --scale dns=2")
    run(world, "compose up -d")
    assert address_of(world, DNS) == FIXED
    up(world, pool(), app=at(FIXED))
    assert address_of(world, APP) == FIXED
    run(world, "compose rollback")
    assert address_of(world, DNS) == FIXED


@pytest.mark.parametrize("command", [f"service scale -d {DNS}=2", f"service update -d --replicas 2 {DNS}"])
def test_scaling_gives_up_only_an_unneeded_address(world: World, command: str) -> None:
    up(world, pool(), dns=at(FIXED))
    assert f"{FIXED} is ignored" in run(world, command, wait_s=30)
    assert serving_count(world) == 2
    run(world, "compose up -d")
    assert address_of(world, DNS) == FIXED

    before = task_of(world, DNS).id
    up(world, pool(), dns=at(FIXED), app={"dns": FIXED})
    assert "one replica" in run(world, command, is_ok=False)
    assert task_of(world, DNS).id == before


def test_scaling_by_a_client_that_does_not_know_the_address(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    def as_docker(client: Any, service: Any, replicas: int) -> Any:
        del service["Spec"]["TaskTemplate"]["Networks"][0]["IPv4Address"]
        return scale_service(client, service, replicas)

    up(world, pool(), dns=at(FIXED))
    monkeypatch.setattr("pyswarm.cli.commands.service.commands.scale_service", as_docker)
    assert f"{FIXED} is ignored" in run(world, f"service scale -d {DNS}=2", wait_s=30)
    assert serving_count(world) == 2


def test_an_unneeded_address_of_a_service_that_stays_gets_a_notice(world: World) -> None:
    up(world, pool(), dns=at(FIXED))
    assert f"in use by {DNS}" in up(world, pool(), "--no-recreate", app=at(FIXED), dns={})
    assert f"in use by {DNS}" in up(world, pool(), "", app=at(FIXED))
    assert address_of(world, DNS) == FIXED
    up(world, pool(), app=at(FIXED))
    assert address_of(world, APP) == FIXED


def test_an_unneeded_address_of_a_standalone_container_gets_a_notice(world: World) -> None:
    run(world, f"network create -d overlay --attachable --subnet {SUBNET} lan")
    request, node_id = AttachmentRequest(network="lan", addr=FIXED), world.host("h1").node_id
    world.run(world.store.update(lambda tx: tx.create(attachment(tx.view, node_id, "c" * 25, request, tx.now))))
    assert "in use by a standalone container" in up(world, EXTERNAL, app=at(FIXED))


@pytest.mark.parametrize(
    "dns", [at("172.29.0.9"), at("172.29.0.9", dns="172.29.0.9"), at("172.29.0.8", depends_on=["app"])]
)
def test_services_exchange_their_addresses_in_one_deployment(world: World, dns: Any) -> None:
    up(world, pool(), app=at("172.29.0.9"), dns=at(FIXED))
    assert "in use" not in up(world, pool(), app=at(FIXED), dns=dns)
    assert serving_count(world) == 2
    assert (address_of(world, APP), address_of(world, DNS)) == (FIXED, dns["networks"]["default"]["ipv4_address"])


def test_a_project_outgrows_its_range(world: World) -> None:
    network, everywhere = pool(ip_range="172.29.0.8/29"), {"deploy": {"mode": "global"}}
    assert "is ignored" not in up(world, network, app={}, dns=at(FIXED, profiles=["later"]))
    run(world, f"service scale -d {APP}=9")
    assert serving_count(world) == 9
    up(world, network, app={"scale": 9}, dns=at(FIXED), agent=everywhere)
    assert serving_count(world) > 11
    assert all(task.is_serving for task in world.store.view.tasks.values())
    assert address_of(world, DNS) == FIXED


def test_the_fixed_addresses_of_format_8_are_read() -> None:
    template = TaskSpec(networks=(NetworkAttachmentConfig(target="n", ipv4_address=FIXED),))
    endpoint = Endpoint(fixed_addresses={"n": f"{FIXED}/24"})
    service = Service(id="s", spec=ServiceSpec(task_template=template), endpoint=endpoint)
    golden = bytes.fromhex((ROOT / "tests/golden/state/fixed_address_v8.hex").read_text())
    assert entry.decode_object(entry.kind_of(service), msgspec.Raw(golden)) == service
