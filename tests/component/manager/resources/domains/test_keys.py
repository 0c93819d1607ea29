"""The private keys of domains outlast what happens to managers, and reach no client."""

import asyncio
import base64
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.managers import eventually
from support.raft_cluster import Network, Sender
from support.readable import content_of, readable
from support.stack_world import stack_world
from support.state_objects import add, service

from pyswarm.common.backups.swarm_file import decode_backup, encode_backup
from pyswarm.common.nodes.control import InitOptions
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import Domain, Endpoint, NodeAvailability, NodeDescription, timestamp
from pyswarm.common.types.domain_certificate import CertifiedKey, HttpsKeys
from pyswarm.daemon.membership.new_cluster import new_cluster
from pyswarm.daemon.membership.restore import restored_node, state_of, write_manager
from pyswarm.daemon.state import Folders, Membership
from pyswarm.manager.ca import rotation
from pyswarm.manager.ca.authority import create_root
from pyswarm.manager.consensus.raft import Keyring, Member, RaftConfig, RaftNode
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.control.swarm_backups import make_backup
from pyswarm.manager.resources.domains.loop import CertificateLoop

NAME, CLOCK = "shop.test", SystemClock()
ADDR, LISTEN, H1 = "192.0.2.1", "0.0.0.0:2377", NodeDescription(hostname="h1")


def keys_of(view: View) -> tuple[HttpsKeys, CertifiedKey]:
    return view.cluster.https_keys, view.domain_certificates.find(NAME).served


def private_keys(view: View) -> list[bytes]:
    keys, served = keys_of(view)
    return [keys.ca_key, keys.acme_account_key, served.key]


async def sign(store: Store) -> None:
    """Runs the leader's loop until the name has a certificate."""
    loop = asyncio.create_task(CertificateLoop(store, CLOCK).run())
    await eventually(lambda: NAME in store.view.domain_certificates, "the name has a certificate")
    loop.cancel()
    await asyncio.wait([loop])


@asynccontextmanager
async def manager(folders: Folders, me: Membership, order_id: str = "") -> AsyncIterator[tuple[Store, RaftNode]]:
    store = Store(CLOCK)
    config = RaftConfig(
        str(folders.raft), me.node_id, me.manager_addr, cluster_id=me.cluster_id, force_new_cluster=order_id
    )
    initial = None if folders.raft.exists() else [Member(me.node_id, me.manager_addr)]
    raft = RaftNode(config, store, Sender(Network(), me.node_id), initial_members=initial)
    store.bind(raft.propose)
    await raft.start()
    try:
        await eventually(lambda: raft.is_leader, "the manager leads")
        yield store, raft
    finally:
        await raft.stop()
        await store.close()


async def test_keys_survive_a_new_root_of_the_nodes_a_backup_and_a_restore(tmp_path: Path) -> None:
    old, new = (Folders(str(tmp_path / name), str(tmp_path / f"{name}-run")) for name in ("old", "new"))
    me, _, first = new_cluster(ADDR, LISTEN, NodeAvailability.ACTIVE, (), 0, 4789, H1, InitOptions())
    async with manager(old, me) as (store, raft):
        shop = replace(service("s1", "shop"), endpoint=Endpoint(domains=(Domain(NAME),)))
        await add(store, first.cluster, first.node, shop)
        await sign(store)
        before, now = keys_of(store.view), timestamp(CLOCK.now())
        cluster = rotation.begin(store.view.cluster, (), *create_root(me.cluster_id, serial="second"), now)
        while cluster.root_rotation is not None:
            cluster = rotation.next_step(cluster, (), me.node_id, bool, cluster.join_tokens, now)
        await store.update(lambda tx: tx.update(cluster))
        backup = decode_backup(encode_backup(await make_backup(store, raft, CLOCK)))

    me, identity, order = await restored_node(state_of(backup, CLOCK)[1], None, ADDR, LISTEN, H1)
    write_manager(new, backup, me, order, Keyring(new.raft, Disk()))
    async with manager(new, me, order.id) as (store, _):
        assert (keys_of(store.view), identity.ca_pem != first.cluster.root_ca_cert) == (before, True)
    for key in private_keys(store.view):
        assert (key in content_of(tmp_path), key in readable(new.raft)) == (False, True)


@pytest.mark.long
async def test_keys_outlast_swarm_updates_and_are_in_no_response(tmp_path: Path) -> None:
    async with stack_world(tmp_path) as world:
        template = {"ContainerSpec": {"Image": "busybox"}}
        spec = {"Name": "shop", "Labels": {"pyswarm.domain": NAME}, "TaskTemplate": template}
        assert (await world.admin("POST", "/services/create", spec)).status == 201
        await sign(world.store)
        before = keys_of(world.store.view)
        assert (await world.api.pyswarm("swarm", "update", "--task-history-limit=3"))[0] == 0
        assert keys_of(world.store.view) == before

        paths = ("/swarm", "/nodes", "/services", "/tasks", "/pyswarm/domains", "/pyswarm/domains/ca")
        responses = [await world.admin("GET", path) for path in paths]
        assert {response.status for response in responses} == {200}
        shown = [response.text for response in responses]
        for options in ((), ("--audit",)):
            period = ("--since=0", f"--until={CLOCK.now()}", "--format={{json .}}")
            status, events, _ = await world.api.pyswarm("events", *options, *period)
            assert (status, "shop" in events) == (0, True)
            shown.append(events)
        for key in private_keys(world.store.view):
            for text in (key.splitlines()[2], base64.b64encode(key)[60:120]):
                assert text.decode() not in "".join(shown)
