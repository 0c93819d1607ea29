"""Which nodes are asked for an image and whose image counts, through real managers and agents over loopback."""

import asyncio
import math
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.fake_images import digest_of
from support.image_hosts import APP, BASE, OTHER, REFUSED, TOP, Hosts, running
from support.managers import eventually, running_cluster

from pyswarm.agent.engine import NoSuchImage
from pyswarm.agent.images.transfer import SwarmImages
from pyswarm.common.errors import NotLeader, Unavailable
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import NodeState, NodeStatus
from pyswarm.manager.nodes.queries import broker
from pyswarm.manager.tasks.images.copies import SETTLE_S, ImageCopies


async def interrupt(hosts: Hosts, name: str, monkeypatch: pytest.MonkeyPatch) -> asyncio.Event:
    """Ends a host's stream, which is then expected back for long. Returns what is set when the leader waits."""
    queries, waits = hosts.cluster.managers[0].queries, asyncio.Event()
    wait_for_new_listener = queries.wait_for_new_listener

    async def noticed(known: set[str]) -> bool:
        waits.set()
        return await wait_for_new_listener(known)

    monkeypatch.setattr(broker, "RETURN_S", 600.0)
    monkeypatch.setattr(queries, "wait_for_new_listener", noticed)
    hosts[name].disconnect()
    await eventually(lambda: hosts[name].identity.node_id not in queries.listening(), "the node listens no more")
    return waits


async def test_an_image_is_found_on_a_node_that_is_between_two_sessions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path) as hosts:
        hosts["w1"].store.add(APP, BASE)
        service, _ = await hosts.service()
        waits = await interrupt(hosts, "w1", monkeypatch)
        bringing = asyncio.ensure_future(hosts["w2"].bring(service))
        await waits.wait()
        hosts.reconnect("w1")
        assert await bringing == "w1"


async def test_a_new_leader_waits_for_the_node_that_has_the_image_of_a_new_service(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path) as hosts:
        key, queries = hosts["w1"].store.add(APP, BASE), hosts.cluster.managers[0].queries
        waits = await interrupt(hosts, "w1", monkeypatch)
        queries._expected_s.clear()
        monkeypatch.setattr(broker, "FOLLOW_S", 600.0)
        new_leader = asyncio.ensure_future(queries.run())
        creating = asyncio.ensure_future(hosts.service())
        await waits.wait()
        hosts.reconnect("w1")
        service, _ = await creating
        assert service.spec.pyswarm.image_key == key
        new_leader.cancel()


async def test_nobody_waits_for_a_node_whose_image_could_not_count(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path) as hosts:
        hosts["m1"].store.add(APP, BASE)
        waits = await interrupt(hosts, "w1", monkeypatch)
        service, _ = await hosts.service()
        assert await hosts["w2"].bring(service) == "m1"
        assert not waits.is_set()


async def test_a_search_without_a_key_waits_for_managers_and_for_no_worker(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, workers=1, managers=2) as hosts:
        copies = ImageCopies(hosts.cluster.store, hosts.cluster.managers[0].queries)
        await interrupt(hosts, "w1", monkeypatch)
        assert await copies.find(APP, "") == []
        key = hosts["m2"].store.add(APP, BASE)
        waits = await interrupt(hosts, "m2", monkeypatch)
        finding = asyncio.ensure_future(copies.find(APP, ""))
        await waits.wait()
        hosts.reconnect("m2")
        assert [copy.key for copy in await finding] == [key]


@pytest.mark.parametrize("removed", [False, True], ids=["down", "removed"])
async def test_nobody_waits_for_a_node_that_is_known_to_be_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, removed: bool
) -> None:
    async with running(tmp_path) as hosts:
        await interrupt(hosts, "w1", monkeypatch)
        store = hosts.cluster.store
        node = replace(
            store.view.nodes.find(hosts["w1"].identity.node_id), status=NodeStatus(state=NodeState.DOWN)
        )
        await store.update(lambda tx: tx.delete(node) if removed else tx.update(node))
        service, _ = await hosts.service()
        assert service.spec.pyswarm.image_key == ""


async def test_nobody_waits_for_a_manager_while_it_is_dead(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, workers=1, managers=2) as hosts:
        key = hosts["w1"].store.add(APP, BASE)
        waits = await interrupt(hosts, "m2", monkeypatch)
        hosts.cluster.dead.add(hosts["m2"].identity.node_id)
        service, _ = await hosts.service()
        assert service.spec.pyswarm.image_key == key
        # Once it has been started again, it is expected as before.
        hosts.cluster.dead.clear()
        own = hosts["m2"].store.add(APP, TOP)
        waits.clear()
        creating = asyncio.ensure_future(hosts.service(name="later"))
        await waits.wait()
        hosts.reconnect("m2")
        assert (await creating)[0].spec.pyswarm.image_key == own


async def test_a_leader_that_cannot_ask_nodes_yet_does_not_say_that_none_has_the_image() -> None:
    async with running_cluster() as cluster:
        raft = cluster.raft.seat(cluster.managers[0].identity.node_id)
        not_begun = broker.QueryBroker(cluster.store, raft, SystemClock(), is_reachable=lambda _: True)
        copies = ImageCopies(cluster.store, not_begun)
        with pytest.raises(NotLeader):
            await copies.everywhere(APP, "")
        with pytest.raises(NotLeader):
            await copies.find(APP, "")


async def test_a_node_that_stays_away_is_given_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(broker, "RETURN_S", 0.3)
    async with running(tmp_path) as hosts:
        hosts["w1"].store.add(APP, BASE)
        hosts["w1"].disconnect()
        listening = hosts.cluster.managers[0].queries.listening
        await eventually(lambda: len(listening()) == 2, "the node listens no more")
        service, _ = await hosts.service()
        assert service.spec.pyswarm.image_key == ""


@pytest.mark.parametrize("end", ["back", "down", "overdue"])
async def test_a_task_waits_while_the_only_host_with_its_build_restarts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, end: str
) -> None:
    monkeypatch.setattr(broker, "RETURN_S", 0.0)
    async with running(tmp_path) as hosts:
        key, store = hosts["w1"].store.add(APP, BASE), hosts.cluster.store
        service, _ = await hosts.service()
        other, listening = hosts["w2"].store.add(APP, OTHER), hosts.cluster.managers[0].queries.listening
        hosts["w1"].disconnect()
        await eventually(lambda: len(listening()) == 2, "the node listens no more")
        with pytest.raises(Unavailable, match="may be on w1, which cannot be asked now"):
            await hosts["w2"].bring(service)
        if end == "back":
            hosts.reconnect("w1")
            await eventually(lambda: len(listening()) == 3, "the node listens again")
            assert await hosts["w2"].bring(service) == "w1"
            assert hosts["w2"].store.key(APP) == key != other
            return
        if end == "down":
            node = store.view.nodes.find(hosts["w1"].identity.node_id)
            await store.update(lambda tx: tx.update(replace(node, status=NodeStatus(state=NodeState.DOWN))))
        else:
            monkeypatch.setattr(broker, "RESTART_S", 0.0)
        with pytest.raises(NoSuchImage, match="has changed on w2"):
            await hosts["w2"].bring(service)


async def test_the_build_on_the_users_manager_counts_while_its_agent_restarts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, workers=0, managers=2) as hosts:
        hosts["m1"].store.add(APP, BASE)
        key, queries = hosts["m2"].store.add(APP, TOP), hosts.cluster.managers[0].queries
        await interrupt(hosts, "m2", monkeypatch)
        queries._expected_s.clear()
        copies = ImageCopies(hosts.cluster.store, queries)
        searching = asyncio.ensure_future(copies.everywhere(APP, hosts["m2"].identity.node_id))
        await eventually(
            lambda: searching.done() or hosts["m2"].identity.node_id in queries._waiting, "m2 is asked"
        )
        hosts.reconnect("m2")
        found, problem = await searching
        assert (found[0].key, problem) == (key, "")


async def test_no_other_hosts_build_is_pushed_while_the_users_manager_is_silent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, workers=1) as hosts:
        hosts["w1"].store.add(APP, BASE)
        queries = hosts.cluster.managers[0].queries
        await interrupt(hosts, "m1", monkeypatch)
        queries._expected_s.clear()
        monkeypatch.setattr(queries, "_timeout_s", 1.0)
        with pytest.raises(Unavailable, match="did not say whether it has a new image"):
            await hosts.cluster.client().push_image(APP)


async def test_nodes_are_asked_once_however_many_others_come_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, workers=3) as hosts:
        key, queries, asked = hosts["w3"].store.add(APP, BASE), hosts.cluster.managers[0].queries, list[str]()
        await interrupt(hosts, "w2", monkeypatch)
        waits = await interrupt(hosts, "w3", monkeypatch)
        ask = queries._send

        async def noted(node_id: str, kind: str, *rest: Any) -> bytes:
            if kind == "image.find":
                asked.append(node_id)
            return await ask(node_id, kind, *rest)

        monkeypatch.setattr(queries, "_send", noted)
        creating = asyncio.ensure_future(hosts.service())
        for name in ("w2", "w3"):
            await waits.wait()
            waits.clear()
            hosts.reconnect(name)
        service, _ = await creating
        assert service.spec.pyswarm.image_key == key
        assert sorted(asked) == sorted(queries.listening())


async def test_a_node_that_was_silent_is_asked_again_while_the_search_goes_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path) as hosts:
        key, queries = hosts["w1"].store.add(APP, BASE), hosts.cluster.managers[0].queries
        waits, ask = await interrupt(hosts, "w2", monkeypatch), queries._send

        async def silent_at_first(node_id: str, *rest: Any) -> bytes:
            if not waits.is_set():
                raise broker.NodeUnreachable("the node does not answer")
            return await ask(node_id, *rest)

        monkeypatch.setattr(queries, "_send", silent_at_first)
        creating = asyncio.ensure_future(hosts.service())
        await waits.wait()
        hosts.reconnect("w2")
        assert (await creating)[0].spec.pyswarm.image_key == key


async def test_a_silent_node_costs_a_search_its_full_patience_only_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, workers=0, managers=2) as hosts:
        key, queries, waited_s = hosts["m2"].store.add(APP, BASE), hosts.cluster.managers[0].queries, list[float]()
        waits, ask = await interrupt(hosts, "m2", monkeypatch), queries._send

        async def m1_hangs(node_id: str, kind: str, body: bytes, _extra_s: float, at_most_s: float) -> bytes:
            if node_id != hosts["m1"].identity.node_id:
                return await ask(node_id, kind, body)
            waited_s.append(at_most_s)
            raise broker.NodeUnreachable("the node does not answer")

        monkeypatch.setattr(queries, "_send", m1_hangs)
        finding = asyncio.ensure_future(ImageCopies(hosts.cluster.store, queries).find(APP, key))
        await waits.wait()
        hosts.reconnect("m2")
        assert [copy.key for copy in await finding] == [key]
        assert waited_s == [math.inf, SETTLE_S, SETTLE_S], "by name, by key, and by name again"


async def test_a_removed_node_that_still_listens_holds_nobody_up(tmp_path: Path) -> None:
    async with running(tmp_path) as hosts:
        store, removed = hosts.cluster.store, hosts["w1"].identity.node_id
        hosts["w1"].store.add(APP, BASE)
        await store.update(lambda tx: tx.delete(tx.view.nodes.find(removed)))
        service, _ = await hosts.service()
        assert removed in hosts.cluster.managers[0].queries.listening()
        assert service.spec.pyswarm.image_key == ""
        with pytest.raises(NoSuchImage, match="no manager has an image"):
            await hosts["w2"].bring(service)


async def test_a_worker_cannot_put_its_own_image_in_the_place_of_a_known_one(tmp_path: Path) -> None:
    async with running(tmp_path, workers=3) as hosts:
        hosts["w1"].store.add(APP, BASE)
        service, _ = await hosts.service()
        for host in ("w1", "w2"):
            hosts[host].store.add(APP, OTHER)
        with pytest.raises(
            NoSuchImage, match="denied; and not from the swarm: the image app:1 has changed on w1, w2"
        ):
            await hosts["w3"].bring(service)
        # It also cannot send other layers for the image that it is asked for.
        key = hosts["w1"].store.add(APP, BASE)
        configuration, _ = hosts["w1"].store.images[APP]
        hosts["w1"].store.images[APP] = configuration, [OTHER]
        with pytest.raises(NoSuchImage, match="w1 did not send the image: a part of the image is missing"):
            await hosts["w3"].bring(service)
        hosts["w2"].store.images[APP] = configuration, [BASE]
        assert await hosts["w3"].bring(service) == "w2"
        assert hosts["w3"].store.key(APP) == key


async def test_if_hosts_have_different_images_that_of_a_manager_counts_and_the_user_is_told(
    tmp_path: Path,
) -> None:
    async with running(tmp_path, workers=2) as hosts:
        hosts["w1"].store.add(APP, OTHER)
        key = hosts["m1"].store.add(APP, BASE)
        service, warnings = await hosts.service()
        assert [warning.partition(";")[0] for warning in warnings] == ["w1 has another image app:1 than m1"]
        assert await hosts["w2"].bring(service) == "m1"
        assert hosts["w2"].store.key(APP) == key


async def test_an_update_that_is_forced_takes_the_image_that_has_the_name_now(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        hosts["m1"].store.add(APP, BASE)
        service, _ = await hosts.service()
        hosts["m1"].store.add(APP, OTHER)
        client, view = hosts.cluster.client(), lambda: hosts.cluster.store.view.services.get(service.id)
        spec = replace(service.spec, labels={"a": "b"})
        scaled = await client.update_service(service.id, service.version.index, spec)
        assert view().spec.pyswarm == service.spec.pyswarm
        forced = replace(spec, task_template=replace(spec.task_template, force_update=1))
        updated = await client.update_service(service.id, scaled.version.index, forced)
        await hosts["w1"].bring(view())
        assert hosts["w1"].store.loaded == [digest_of(OTHER)]
        await client.update_service(service.id, updated.version.index, rollback=True)
        assert view().spec.pyswarm == service.spec.pyswarm


async def test_a_restart_keeps_the_image(tmp_path: Path) -> None:
    async with running(tmp_path, workers=1) as hosts:
        key = hosts["m1"].store.add(APP, BASE)
        service, _ = await hosts.service()
        hosts["m1"].store.add(APP, OTHER)
        await hosts.cluster.client().update_service(service.id, service.version.index, restart=True)
        spec = hosts.cluster.store.view.services.find(service.id).spec
        assert (spec.pyswarm.image_key, spec.task_template.force_update) == (key, 1)


async def test_without_a_record_only_the_images_of_managers_count(tmp_path: Path) -> None:
    async with running(tmp_path, workers=2) as hosts:
        service, _ = await hosts.service()
        hosts["w1"].store.add(APP, OTHER)
        with pytest.raises(NoSuchImage, match="no manager has an image app:1, and no node had one when"):
            await hosts["w2"].bring(service)
        key = hosts["m1"].store.add(APP, BASE)
        await hosts["w2"].bring(service)
        assert hosts["w2"].store.key(APP) == key


async def test_an_image_with_a_registrys_digest_comes_only_from_managers(tmp_path: Path) -> None:
    """Their engines have seen that the digest is right, and nobody else can tell."""
    pinned = f"{APP}@sha256:{'a' * 64}"
    async with running(tmp_path, workers=2) as hosts:
        hosts["w1"].store.add(pinned, OTHER)
        service, _ = await hosts.service(pinned)
        with pytest.raises(NoSuchImage, match="denied; and not from the swarm: no manager has an image"):
            await hosts["w2"].bring(service)
        key = hosts["m1"].store.add(pinned, BASE)
        host, task = hosts["w2"], await hosts["w2"].task(service)
        brought = await host.images.bring(task, REFUSED)
        assert (brought.giver, brought.image.content.key) == ("m1", key)
        assert list(host.store.images) == ["app:from-swarm-aaaaaaaaaaaa"]
        # After a restart it is found without the managers.
        again = SwarmImages(
            host.store, SystemClock(), lambda: host.identity, lambda _: [], tmp_path / host.identity.node_id
        )
        assert await again.bring(task, REFUSED) == ("the swarm", brought.image)
