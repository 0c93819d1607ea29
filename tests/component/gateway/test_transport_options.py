"""Encrypted and routed networks and encrypted swarms, from both clients to a real manager's store."""

import json
import re
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.clients import docker, pyswarm
from support.gateway_fakes import run
from support.user_api import UserApi, serving_users

from pyswarm.common.types import Network, NetworkTransport, Node, NodeDescription, NodeState, NodeStatus
from pyswarm.gateway.docker_json.views import VXLAN_OPTION
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.nodes.nat import with_public_addr

CREATE = ("network", "create", "-d", "overlay")
SERVICE = ("service", "create", "-d", "--no-resolve-image", "--name", "web")
STACK = "services:\n  web: {image: busybox, networks: [back]}\nnetworks:\n  back: {driver_opts: {%s}}\n"


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[UserApi]:
    async with serving_users(tmp_path) as api:

        def set_mtu(tx: Transaction) -> None:
            for node in list(tx.view.nodes.values()):
                tx.update(replace(node, description=replace(node.description, mtu=1450)))

        await api.cluster.store.update(set_mtu)
        yield api


def network(api: UserApi, name: str) -> Network:
    return api.cluster.store.view.networks.find(name)


def is_encrypted(api: UserApi) -> bool:
    cluster = api.cluster.store.view.cluster
    return cluster is not None and cluster.spec.encrypted


async def add_node(api: UserApi, description: NodeDescription) -> None:
    node = Node(id=description.hostname, description=description, status=NodeStatus(state=NodeState.READY))
    await api.cluster.store.update(lambda tx: tx.create(node))


async def test_both_clients_create_encrypted_networks(api: UserApi) -> None:
    for name, client in (("a", pyswarm), ("b", docker)):
        await client(api.rig, *CREATE, "--opt", "encrypted", name)
        assert (network(api, name).transport, network(api, name).mtu) == (NetworkTransport.ENCRYPTED, 1370)
        assert json.loads(await client(api.rig, "network", "inspect", name))[0]["Options"]["encrypted"] == ""


async def test_a_network_shows_its_options_as_they_were_given(api: UserApi) -> None:
    async def shown(name: str) -> dict[str, str]:
        options = json.loads(await docker(api.rig, "network", "inspect", name))[0]["Options"]
        return {key: value for key, value in options.items() if key != VXLAN_OPTION}

    for number, value in enumerate(("", "yes", "True", "off")):
        await docker(api.rig, *CREATE, "-o", f"encrypted={value}", "-o", "transport=VXLAN", f"given{number}")
        assert await shown(f"given{number}") == {"encrypted": value, "transport": "VXLAN"}
    said = await pyswarm(api.rig, "swarm", "update", "--encrypted")
    assert re.findall(r"given\d", said) == ["given3"], "only that network remains in clear"
    await docker(api.rig, *CREATE, "by-default")
    assert await shown("by-default") == {"encrypted": "true"}


async def test_a_swarm_is_not_encrypted_while_a_node_lacks_wireguard(api: UserApi) -> None:
    await add_node(api, NodeDescription(hostname="h2", wireguard_error="install wireguard-go"))
    assert (await pyswarm(api.rig, "swarm", "update", "--encrypted", code=1)).endswith("h2: install wireguard-go")
    assert not is_encrypted(api)


async def test_update_lists_what_remains_in_clear_and_replaces_an_unused_ingress(api: UserApi) -> None:
    await pyswarm(api.rig, *CREATE, "--ingress", "ingress")
    await pyswarm(api.rig, *CREATE, "-o", "encrypted=false", "old")
    await pyswarm(api.rig, *CREATE, "-o", "encrypted", "safe")
    subnet = network(api, "ingress").subnet
    said = await pyswarm(api.rig, "swarm", "update", "--encrypted")
    assert {"old", "safe", "ingress"} & set(said.split()) == {"old"}
    ingress = network(api, "ingress")
    assert (ingress.transport, ingress.mtu, ingress.subnet) == (NetworkTransport.ENCRYPTED, 1370, subnet)
    await docker(api.rig, *CREATE, "new")
    assert network(api, "new").transport is NetworkTransport.ENCRYPTED


async def test_an_ingress_network_in_use_is_named(api: UserApi) -> None:
    await pyswarm(api.rig, *SERVICE, "-p", "8080:80", "busybox")
    assert "pyswarm network rm ingress" in await pyswarm(api.rig, "swarm", "update", "--encrypted")
    assert network(api, "ingress").transport is NetworkTransport.VXLAN


async def test_only_the_option_turns_encryption_off(api: UserApi) -> None:
    await pyswarm(api.rig, "swarm", "update", "--encrypted")
    await pyswarm(api.rig, *CREATE, "made")
    await docker(api.rig, "swarm", "update", "--task-history-limit", "7")
    await pyswarm(api.rig, "swarm", "update", "--allow", "device")
    assert is_encrypted(api)
    assert " Encrypted: true" in await pyswarm(api.rig, "info")
    await pyswarm(api.rig, "swarm", "update", "--encrypted=false")
    assert not is_encrypted(api)
    assert network(api, "made").transport is NetworkTransport.ENCRYPTED


async def test_wireguard_and_services_do_not_share_a_port(api: UserApi) -> None:
    publish = (*SERVICE, "-p", "4790:53/udp", "busybox")
    await pyswarm(api.rig, *publish)
    assert "needs port 4790/udp" in await pyswarm(api.rig, *CREATE, "-o", "encrypted", "a", code=1)
    await pyswarm(api.rig, "service", "rm", "web")
    await pyswarm(api.rig, *CREATE, "-o", "encrypted", "a")
    assert "used by pyswarm itself (encrypted networks" in await pyswarm(api.rig, *publish, code=1)


async def deploy(api: UserApi, folder: Path, options: str, code: int = 0) -> str:
    (folder / "s.yml").write_text(STACK % options)
    argv = ("stack", "deploy", "--detach", "--resolve-image", "never", "-c", str(folder / "s.yml"), "s")
    return await pyswarm(api.rig, *argv, code=code)


async def test_a_stack_in_an_encrypted_swarm_is_deployed_again_unchanged(api: UserApi, tmp_path: Path) -> None:
    await pyswarm(api.rig, "swarm", "update", "--encrypted")
    assert "encrypted=false cannot be used" in await deploy(api, tmp_path, 'encrypted: "false"', code=1)
    assert not api.cluster.store.view.services
    await deploy(api, tmp_path, "")
    before = network(api, "s_back"), api.cluster.store.view.services.find("s_web").spec
    assert before[0].transport is NetworkTransport.ENCRYPTED
    for options in ("", 'encrypted: ""'):
        await deploy(api, tmp_path, options)
        assert (network(api, "s_back"), api.cluster.store.view.services.find("s_web").spec) == before


async def test_a_stack_may_have_network_options_without_an_effect(api: UserApi, tmp_path: Path) -> None:
    assert "did you mean encrypted?" in await deploy(api, tmp_path, 'encrypt: ""', code=1)
    assert not api.cluster.store.view.services
    options = f'{VXLAN_OPTION}: "5000", dsr: ""'
    (tmp_path / "s.yml").write_text(STACK % options)
    argv = ("stack", "deploy", "--detach", "--resolve-image", "never", "-c", str(tmp_path / "s.yml"), "s")
    status, _, err = await run("pyswarm", *argv, PYSWARM_HOST=api.rig.host)
    assert status == 0
    assert f"network s_back: these options have no effect on an overlay network: {VXLAN_OPTION}, dsr" in err
    created = network(api, "s_back")
    await deploy(api, tmp_path, options)
    assert network(api, "s_back") == created


async def test_a_stack_does_not_stay_in_clear_unnoticed(api: UserApi, tmp_path: Path) -> None:
    await deploy(api, tmp_path, 'encrypted: "false"')
    assert "s_back exists without encryption" in await deploy(api, tmp_path, 'encrypted: "true"', code=1)


async def test_a_stack_does_not_keep_a_way_out_unnoticed(api: UserApi, tmp_path: Path) -> None:
    await deploy(api, tmp_path, "")
    before = api.cluster.store.view.services.find("s_web").spec
    stack = "services:\n  web: {image: nginx, networks: [%s]}\nnetworks:\n  %s: {internal: true}\n"
    argv = ("stack", "deploy", "--detach", "--resolve-image", "never", "-c", str(tmp_path / "s.yml"), "s")
    (tmp_path / "s.yml").write_text(stack % ("back", "back"))
    assert "s_back exists with access to the outside" in await pyswarm(api.rig, *argv, code=1)
    assert api.cluster.store.view.services.find("s_web").spec == before

    (tmp_path / "s.yml").write_text(stack % ("renamed", "renamed"))
    await pyswarm(api.rig, *argv)
    await pyswarm(api.rig, *argv)
    assert network(api, "s_renamed").spec.internal


async def test_a_swarm_stays_encrypted_while_a_node_is_behind_nat(api: UserApi) -> None:
    await pyswarm(api.rig, "swarm", "update", "--encrypted")
    await add_node(api, with_public_addr(NodeDescription(hostname="h2"), "203.0.113.7"))
    said = await pyswarm(api.rig, "swarm", "update", "--encrypted=false", code=1)
    assert "would cut off h2, which is behind NAT" in said
    assert is_encrypted(api)
