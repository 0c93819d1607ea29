"""What the stable version keeps while canaries wait, and what a rollback keeps, in virtual time."""

from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace
from support.htpasswd import BCRYPT
from support.swarm import Swarm, service_spec
from support.user import User

from pyswarm.common.compatibility.previous_release import NEW_FORMAT
from pyswarm.common.docker.labels import DOMAIN_ALLOW_LABEL, DOMAIN_AUTH_LABEL, DOMAIN_LABEL, PORTS_ALLOW_LABEL
from pyswarm.common.errors import AlreadyExists, FailedPrecondition, InvalidArgument
from pyswarm.common.types import (
    SECOND_NS,
    Dependency,
    EndpointSpec,
    NetworkAttachmentConfig,
    Placement,
    PortConfig,
    RestartPolicy,
    Secret,
    SecretSpec,
    UpdateConfig,
)
from pyswarm.common.types.service import CANARY_LABEL, ServiceExtras
from pyswarm.manager.cluster.overlaymap.entries import restricted_ports, service_entry
from pyswarm.manager.consensus.state import Transaction

CANARY = {CANARY_LABEL: "1"}
QUICK = UpdateConfig(monitor_ns=SECOND_NS)
GOES_BACK = replace(QUICK, failure_action="rollback")
PORT = PortConfig(target_port=80, published_port=8080)
OTHER_PORT = replace(PORT, published_port=9090)
HOST_PORT = replace(PORT, publish_mode="host")
LOOPBACK_PORT = replace(HOST_PORT, host_ip="127.0.0.1")


async def deploy(user: User, image: str, *ports: PortConfig, **changes: Any) -> None:
    """Creates the service web with the image v1, or updates it to another image."""
    settings = {
        "replicas": 3,
        "update_config": QUICK,
        "labels": CANARY,
        "endpoint_spec": EndpointSpec(ports=ports),
    }
    await (user.create if image == "v1" else user.update)("web", image=image, **settings | changes)
    await user.swarm.clock.advance(20)


async def end_wait(user: User, how: str) -> None:
    if how == "promotion":
        await user.promote("web")
    elif how == "rollback":
        await user.roll_back("web")
    else:
        await user.swarm.agents.fail(user.wanted("web")[0].id)
    await user.swarm.clock.advance(30)


def served(user: User) -> list[str]:
    return sorted(map(str, service_entry(user.service("web")).domains or ()))


def images(user: User) -> list[str]:
    return [task.spec.container_spec.image for task in user.wanted("web")]


@pytest.mark.parametrize(
    "changes",
    [
        {"restart_policy": RestartPolicy(condition="none")},
        {"restart_policy": RestartPolicy(delay_ns=3600 * SECOND_NS)},
        {"pyswarm": ServiceExtras(depends_on=(Dependency(service="db", condition="healthy"),))},
    ],
    ids=["no restarts", "long delay", "new dependency"],
)
async def test_a_stable_replica_restarts_by_its_own_settings(user: User, changes: dict[str, Any]) -> None:
    await user.create("db", image="crash")
    await deploy(user, "v1")
    await deploy(user, "v2", **changes)
    await user.swarm.agents.fail(user.wanted("web")[-1].id)
    await user.swarm.clock.advance(10)
    assert [task.slot for task in user.wanted("web") if task.is_serving][-2:] == [2, 3]


async def test_a_restart_replaces_a_stable_replica_whose_node_a_canary_has_filled(user: User) -> None:
    await deploy(user, "v1", replicas=5, placement=Placement(max_replicas=1))
    *_, node_id = (task.node_id for task in user.wanted("web") if task.is_serving)
    await deploy(user, "v2", replicas=5, placement=Placement(constraints=(f"node.id=={node_id}",)))
    before = {task.id for task in user.wanted("web")}
    await user.actions.restart("web", user.service("web").version.index)
    await user.swarm.clock.advance(60)
    assert not before & {task.id for task in user.wanted("web")}
    assert user.service("web").awaits_promotion


async def test_a_restart_makes_room_under_the_maximum_per_node_of_the_stable_version(user: User) -> None:
    settings = {"replicas": 4, "update_config": replace(QUICK, order="start-first")}
    await deploy(user, "v1", placement=Placement(max_replicas=1), **settings)
    canary = user.wanted("web")[0]
    await deploy(user, "v2", placement=Placement(constraints=(f"node.id=={canary.node_id}",)), **settings)
    before = {task.id for task in user.wanted("web")}
    await user.actions.restart("web", user.service("web").version.index)
    await user.swarm.clock.advance(60)
    assert not before & {task.id for task in user.wanted("web")}
    assert user.service("web").awaits_promotion


@pytest.mark.parametrize("how", ["promotion", "rollback"])
async def test_the_networks_and_aliases_of_both_versions_exist_during_the_wait(user: User, how: str) -> None:
    old, shared, new = [await user.swarm.network(name) for name in ("old", "shared", "new")]

    def spec(image: str, *network_ids: str) -> Any:
        made = service_spec("web", 3, image, labels=CANARY)
        networks = tuple(NetworkAttachmentConfig(target=target, aliases=(image,)) for target in network_ids)
        return replace(made, task_template=replace(made.task_template, networks=networks))

    def places() -> dict[str, tuple[str, set[str]]]:
        entry = service_entry(user.service("web"))
        assert len(user.service("web").endpoint.virtual_ips) == len(entry.networks)
        return {place.network_id: (place.vip, set(place.aliases)) for place in entry.networks}

    await user.actions.create(spec("v1", old, shared))
    await user.swarm.clock.advance(5)
    before = places()
    await user.actions.update("web", user.service("web").version.index, spec("v2", shared, new))
    await user.swarm.clock.advance(20)
    waiting = places()
    assert waiting == {old: before[old], shared: (before[shared][0], {"v1", "v2"}), new: (waiting[new][0], {"v2"})}
    await end_wait(user, how)
    assert places() == (before if how == "rollback" else {shared: (before[shared][0], {"v2"}), new: waiting[new]})


@pytest.mark.parametrize("how", ["promotion", "rollback", "failure"])
@pytest.mark.parametrize("port", [PORT, replace(PORT, published_port=0)], ids=["given", "chosen"])
async def test_a_removed_port_closes_and_stays_reserved(user: User, port: PortConfig, how: str) -> None:
    await deploy(user, "v1", port)
    ports = user.service("web").endpoint.ports
    await deploy(user, "v2", update_config=GOES_BACK)
    assert service_entry(user.service("web")).ports == ()
    with pytest.raises(InvalidArgument, match="reserved for a rollback of service 'web'"):
        await user.create("rival", endpoint_spec=EndpointSpec(ports=ports))
    other = await user.create("other", endpoint_spec=EndpointSpec(ports=(replace(PORT, published_port=0),)))
    assert other.endpoint.ports != ports
    await end_wait(user, how)
    if how == "promotion":
        await user.create("rival", endpoint_spec=EndpointSpec(ports=ports))
    else:
        assert (user.service("web").endpoint.ports, user.status("web")[0]) == (ports, "rollback_completed")


@pytest.mark.parametrize(
    ("ports", "allowed"),
    [((), ("0.0.0.0/32",)), ((LOOPBACK_PORT,), ("127.0.0.0/8", "::1/128")), ((HOST_PORT,), None)],
)
async def test_a_host_port_of_the_stable_replicas_is_restricted_at_once(
    user: User, ports: tuple[PortConfig, ...], allowed: tuple[str, ...] | None
) -> None:
    await deploy(user, "v1", HOST_PORT)
    stable = user.wanted("web")[1]
    await deploy(user, "v2", *ports)
    assert user.wanted("web")[1] == stable
    found = restricted_ports(stable, user.service("web"), ())
    assert [(port.port, port.allow) for port in found] == ([(8080, allowed)] if allowed else [])


async def test_a_lifted_restriction_waits_for_the_promotion(user: User) -> None:
    site = CANARY | {DOMAIN_LABEL: "shop.test:3000"}
    await deploy(user, "v1", PORT, labels=site | {PORTS_ALLOW_LABEL: "10.0.0.0/8"})
    await deploy(user, "v2", PORT, labels=site | {DOMAIN_ALLOW_LABEL: "10.1.0.0/16"})
    endpoint = user.service("web").endpoint
    assert (endpoint.ports_allow, endpoint.domain_options.allow) == (("10.0.0.0/8",), ("10.1.0.0/16",))
    await end_wait(user, "promotion")
    assert user.service("web").endpoint.ports_allow == ()


@pytest.mark.parametrize("new_domains", [["new.test"], []])
async def test_a_removed_domain_is_served_until_the_promotion(user: User, new_domains: list[str]) -> None:
    await deploy(user, "v1", labels=CANARY | {DOMAIN_LABEL: "old.test"})
    stable = user.wanted("web")[1:]
    await deploy(user, "v2", labels=CANARY | {DOMAIN_LABEL: ",".join(new_domains)} if new_domains else CANARY)
    assert (served(user), user.wanted("web")[1:]) == ([*new_domains, "old.test"], stable)
    assert service_entry(user.service("web")).mesh_network_id
    assert (user.wanted("web")[0].domain_port is not None) == bool(new_domains)
    with pytest.raises(AlreadyExists):
        await user.create("rival", labels={DOMAIN_LABEL: "old.test"})
    await end_wait(user, "promotion")
    assert served(user) == new_domains


@pytest.mark.parametrize(
    ("label", "old", "new", "stays"),
    [
        (DOMAIN_ALLOW_LABEL, "10.0.0.0/8", "203.0.113.0/24", False),
        (DOMAIN_ALLOW_LABEL, "10.0.0.0/8", "10.1.0.0/16,203.0.113.0/24", True),
        (DOMAIN_ALLOW_LABEL, "10.0.0.0/8", "", True),
        (DOMAIN_AUTH_LABEL, "staff", "partners", False),
        (DOMAIN_AUTH_LABEL, "staff", "", True),
        (DOMAIN_AUTH_LABEL, "", "partners", True),
    ],
)
async def test_a_removed_domain_admits_nobody_whom_its_version_refuses(
    user: User, label: str, old: str, new: str, stays: bool
) -> None:
    for name in ("staff", "partners"):
        secret = Secret(id=name, spec=SecretSpec(name=name, data=f"{name}:{BCRYPT}\n".encode()))
        await user.swarm.store.update(partial(Transaction.create, obj=secret))
    await deploy(user, "v1", labels=CANARY | {DOMAIN_LABEL: "intern.test"} | ({label: old} if old else {}))
    before = user.service("web").endpoint
    await deploy(user, "v2", labels=CANARY | {DOMAIN_LABEL: "partner.test"} | ({label: new} if new else {}))
    assert ("intern.test" in served(user)) == stays
    if stays:
        options = user.service("web").endpoint.domain_options
        assert options.is_protected
        assert "203.0.113.0/24" not in options.allow
        assert before.domain_options.auth in ("", options.auth)
    await end_wait(user, "rollback")
    assert served(user) == ["intern.test"]


@pytest.mark.parametrize("left", [[], ["b.test"], ["c.test"]], ids=["all", "one", "replaced"])
async def test_a_domain_that_labels_alone_remove_closes_for_both_versions(user: User, left: list[str]) -> None:
    for image in ("v1", "v2"):
        await deploy(user, image, PORT, labels=CANARY | {DOMAIN_LABEL: "a.test,b.test"})
    stable = [task.id for task in user.wanted("web")[1:]]
    await deploy(user, "v2", PORT, labels=CANARY | {DOMAIN_LABEL: ",".join(left)} if left else CANARY)
    assert (served(user), user.service("web").awaits_promotion) == (left, True)
    assert [task.id for task in user.wanted("web")[1:]] == stable
    await end_wait(user, "rollback")
    assert (served(user), images(user)) == (left, ["v1"] * 3)


async def test_a_rollback_ends_the_wait_of_canaries_that_only_have_a_loopback_address(user: User) -> None:
    await deploy(user, "v1", PORT)
    service = user.service("web")
    spec = replace(service.spec, endpoint_spec=EndpointSpec(ports=(LOOPBACK_PORT,)))
    await user.actions.update("web", service.version.index, spec)
    await user.swarm.clock.advance(20)
    assert user.service("web").awaits_promotion
    await end_wait(user, "rollback")
    assert (user.status("web")[0], user.service("web").canaries) == ("rollback_completed", None)
    assert [task.ports for task in user.wanted("web")] == [(LOOPBACK_PORT,)] * 3


@pytest.mark.parametrize("is_removed", [True, False], ids=["last domain", "first domain"])
async def test_a_canary_that_a_domain_moves_to_another_network_is_updated_again(
    user: User, is_removed: bool
) -> None:
    site = CANARY | {DOMAIN_LABEL: "a.test"}
    for image in ("v1", "v2"):
        await deploy(user, image, labels=site if is_removed else CANARY)
    old_canary, *stable = user.wanted("web")
    user.swarm.agents.start_s = 30
    await deploy(user, "v2", labels=CANARY if is_removed else site)
    assert not user.service("web").awaits_promotion
    await user.swarm.clock.advance(30)
    canary, *others = user.wanted("web")
    assert [task.id for task in others] == [task.id for task in stable]
    assert user.service("web").awaits_promotion
    assert canary.spec_version > old_canary.spec_version


@pytest.mark.parametrize("port", [PORT, HOST_PORT], ids=["ingress", "host"])
async def test_a_port_of_the_proxy_replaces_a_domain_at_once(user: User, port: PortConfig) -> None:
    await deploy(user, "v1", labels=CANARY | {DOMAIN_LABEL: "a.test"})
    await deploy(user, "v2", replace(port, published_port=443))
    assert (served(user), images(user)) == ([], ["v2", "v1", "v1"])
    await end_wait(user, "rollback")
    assert (served(user), user.service("web").endpoint.ports) == (["a.test"], ())


async def test_only_the_newest_version_is_allocated_beside_a_manager_of_the_previous_release(
    user: User, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(user.swarm.store, "can_store", lambda number: number < NEW_FORMAT)
    await deploy(user, "v1", PORT, labels=CANARY | {DOMAIN_LABEL: "old.test", PORTS_ALLOW_LABEL: "10.0.0.0/8"})
    await deploy(user, "v2", PORT, labels=CANARY | {DOMAIN_LABEL: "new.test"})
    waiting = user.service("web").endpoint
    assert (served(user), images(user)) == (["new.test"], ["v2", "v1", "v1"])
    await end_wait(user, "promotion")
    assert user.service("web").endpoint == waiting


@pytest.mark.parametrize(
    ("image", "replicas", "expected"),
    [("v2", 2, ["v2", "v1"]), ("v2", 1, ["v1"]), ("crash", 2, ["v1", "v1"]), ("crash", 1, ["v1"])],
)
async def test_a_scale_down_keeps_a_stable_replica(
    user: User, image: str, replicas: int, expected: list[str]
) -> None:
    await deploy(user, "v1")
    await deploy(user, image)
    await deploy(user, image, replicas=replicas)
    assert images(user) == expected
    await user.actions.restart("web", user.service("web").version.index)
    await user.swarm.clock.advance(20)
    assert "v1" in images(user)


@pytest.mark.parametrize(
    ("ports", "last"),
    [([OTHER_PORT], "v2"), ([HOST_PORT], "v2"), ([PORT, OTHER_PORT], "v1"), ([], "v1")],
    ids=["other number", "other mode", "added", "removed"],
)
async def test_the_last_replica_is_the_canary_if_only_that_answers_on_a_moved_port(
    user: User, ports: list[PortConfig], last: str
) -> None:
    await deploy(user, "v1", PORT)
    await deploy(user, "v2", *ports)
    before = {task.id for task in user.wanted("web")}
    for replicas, expected in ((2, ["v2", "v1"]), (1, [last])):
        await deploy(user, "v2", *ports, replicas=replicas)
        assert (images(user), user.service("web").awaits_promotion) == (expected, True)
    assert user.wanted("web")[0].id in before
    await end_wait(user, "rollback")
    assert (images(user), user.service("web").endpoint.ports) == (["v1"], (PORT,))


@pytest.mark.parametrize("is_waiting", [False, True])
@pytest.mark.parametrize("image", ["v3", "crash"])
async def test_a_new_version_is_tried_although_its_update_scales_down(
    user: User, image: str, is_waiting: bool
) -> None:
    await deploy(user, "v1", PORT)
    if is_waiting:
        await deploy(user, "v2", PORT)
    moved = replace(PORT, published_port=9090)
    await deploy(user, image, moved, replicas=1)
    assert [(task.spec.container_spec.image, task.ports) for task in user.wanted("web")] == [(image, (moved,))]
    assert user.service("web").awaits_promotion == (image == "v3")
    assert (user.status("web")[0] == "paused") == (image == "crash")


@pytest.mark.parametrize("how", ["rollback", "failure"])
@pytest.mark.parametrize(("before", "after"), [(PORT, LOOPBACK_PORT), (LOOPBACK_PORT, HOST_PORT)])
async def test_a_rollback_opens_no_port(user: User, how: str, before: PortConfig, after: PortConfig) -> None:
    await deploy(user, "v1", before)
    await deploy(user, "v2", after, update_config=GOES_BACK)
    await end_wait(user, how)
    assert [task.ports for task in user.wanted("web")] == [(LOOPBACK_PORT,)] * 3
    assert (images(user), user.status("web")[0]) == (["v1"] * 3, "rollback_completed")


async def test_a_rejected_version_is_no_target_of_a_further_rollback(user: User) -> None:
    await deploy(user, "v1")
    await deploy(user, "v2")
    await end_wait(user, "rollback")
    with pytest.raises(FailedPrecondition, match="rolled back already"):
        await user.roll_back("web")
    await deploy(user, "v3")
    await user.actions.update("web", user.service("web").version.index, service_spec("web"), skips_canaries=True)
    await user.roll_back("web")
    assert user.image("web") == "v1"


@pytest.mark.parametrize("how", ["rollback", "failure"])
async def test_a_rollback_keeps_the_number_of_canaries(user: User, how: str) -> None:
    await deploy(user, "v1", labels={})
    await deploy(user, "v2", update_config=GOES_BACK)
    await end_wait(user, how)
    assert (user.image("web"), user.service("web").spec.canary_count) == ("v1", 1)


async def test_a_rollback_of_only_the_number_of_canaries_is_refused(user: User) -> None:
    await deploy(user, "v1", labels={})
    service = user.service("web")
    await user.actions.update("web", service.version.index, replace(service.spec, labels=CANARY))
    with pytest.raises(FailedPrecondition, match=r"keeps the number of canaries: .* --update-canary.0 web"):
        await user.roll_back("web")


@pytest.mark.parametrize("is_waiting", [False, True])
async def test_a_forced_update_replaces_every_replica(swarm: Swarm, user: User, is_waiting: bool) -> None:
    await deploy(user, "v1")
    if is_waiting:
        await deploy(user, "v2")
    before, service = user.wanted("web"), user.service("web")
    forced = replace(service.spec, task_template=replace(service.spec.task_template, force_update=1))
    expected = images(user)
    await user.actions.update("web", service.version.index, forced)
    await swarm.clock.advance(20)
    assert {task.id for task in before}.isdisjoint(task.id for task in user.wanted("web"))
    assert (images(user), user.service("web").awaits_promotion) == (expected, is_waiting)
