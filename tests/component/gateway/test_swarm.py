"""Initializing, joining, locking and leaving a swarm by the HTTP API, with a fake cluster."""

from typing import Any

import pytest
from msgspec.structs import replace
from support.requests import Api

from pyswarm.common.security.unlock_key import unlock_key_text
from pyswarm.common.types import Driver, RaftSettings
from pyswarm.common.types.cluster import ALLOWED_AT_INIT


@pytest.fixture
def swarm(manager_api: Api) -> Api:
    return manager_api


async def test_without_a_swarm_requests_to_the_cluster_are_refused_with_advice(api: Api) -> None:
    for path in ("/services", "/nodes", "/tasks", "/swarm", "/services/x", "/swarm/unlockkey"):
        status, answer = await api("GET", path)
        assert status == 503, path
        assert answer["message"].startswith('This node is not a swarm manager. Use "pyswarm swarm init" or ')
    for path, body in (("/networks/create", {"Name": "app", "Driver": "overlay"}), ("/swarm/unlock", {})):
        status, answer = await api("POST", path, body)
        assert (status, "not a swarm manager" in answer["message"]) == (503, True)
    info = (await api("GET", "/info"))[1]
    assert info["Swarm"]["LocalNodeState"] == "inactive"
    assert info["Containers"] == 3
    assert [n["Name"] for n in (await api("GET", "/networks"))[1]] == ["bridge"]


async def test_a_worker_refuses_requests_to_the_cluster_and_lists_the_managers(api: Api) -> None:
    api.rig.node.become("worker")
    status, answer = await api("GET", "/services")
    assert status == 503
    assert "Worker nodes can't be used to view or modify cluster state" in answer["message"]
    info = (await api("GET", "/info"))[1]["Swarm"]
    assert info["ControlAvailable"] is False
    assert info["RemoteManagers"] == [{"NodeID": "", "Addr": "10.99.0.1:2377"}]


async def test_a_swarm_can_be_initialized_inspected_and_left_and_its_tokens_rotated(api: Api) -> None:
    status, node_id = await api("POST", "/swarm/init", {"ListenAddr": "0.0.0.0:2377", "Spec": {"Labels": None}})
    assert (status, node_id) == (200, api.rig.node.state.node_id)
    assert (await api("POST", "/swarm/init", {}))[0] == 503
    token = {"RemoteAddrs": ["192.0.2.1"], "JoinToken": "x"}
    assert (await api("POST", "/swarm/join", token))[0] == 503
    assert (await api("POST", "/swarm/unlock", {}))[0] == 409
    info = (await api("GET", "/info"))[1]["Swarm"]
    assert (info["NodeID"], info["ControlAvailable"], info["Managers"]) == (node_id, True, 1)
    assert info["RemoteManagers"] == [{"NodeID": node_id, "Addr": "10.99.0.1:2377"}]
    swarm = (await api("GET", "/swarm"))[1]
    before = swarm["JoinTokens"]
    path = f"/swarm/update?version={swarm['Version']['Index']}&rotateWorkerToken=true"
    assert (await api("POST", path, swarm["Spec"]))[0] == 200
    after = (await api("GET", "/swarm"))[1]["JoinTokens"]
    assert before["Worker"] != after["Worker"]
    assert before["Manager"] == after["Manager"]
    assert (await api("POST", "/swarm/leave"))[0] == 503
    assert (await api("POST", "/swarm/leave?force=1"))[0] == 200
    assert (await api("GET", "/info"))[1]["Swarm"]["LocalNodeState"] == "inactive"


async def test_a_swarm_that_locks_its_managers_shows_its_unlock_key(api: Api) -> None:
    assert (await api("POST", "/swarm/init", {"AutoLockManagers": True}))[0] == 200
    assert api.rig.node.inits[0].spec.auto_lock_managers
    swarm = (await api("GET", "/swarm"))[1]
    assert (await api("GET", "/swarm/unlockkey"))[1] == {"UnlockKey": ""}
    swarm["Spec"]["EncryptionConfig"]["AutoLockManagers"] = True
    keys = []
    for rotate in ("false", "true"):
        version = (await api("GET", "/swarm"))[1]["Version"]["Index"]
        path = f"/swarm/update?version={version}&rotateManagerUnlockKey={rotate}"
        assert (await api("POST", path, swarm["Spec"]))[0] == 200
        keys.append((await api("GET", "/swarm/unlockkey"))[1]["UnlockKey"])
    assert keys[0] != keys[1]
    assert [len(key) for key in keys] == [52, 52]
    assert keys[1].startswith("SWMKEY-1-")
    assert await api("POST", "/swarm/unlock", {"UnlockKey": keys[1]}) == (409, {"message": "swarm is not locked"})


async def test_a_locked_manager_serves_nothing_before_it_gets_the_unlock_key(api: Api) -> None:
    node = api.rig.node
    node.become("manager")
    node.unlock_key, node.state = b"k" * 32, replace(node.state, local_state="locked")
    assert (await api("GET", "/info"))[1]["Swarm"]["LocalNodeState"] == "locked"
    status, answer = await api("GET", "/services")
    assert (status, answer["message"]) == (
        503,
        "Swarm is encrypted and needs to be unlocked before it can be used. "
        'Please use "docker swarm unlock" to unlock it.',
    )
    assert await api("POST", "/swarm/unlock", {"UnlockKey": "x"}) == (400, {"message": "invalid key string"})
    wrong = (401, {"message": "swarm could not be unlocked: invalid key provided"})
    assert await api("POST", "/swarm/unlock", {"UnlockKey": unlock_key_text(b"x" * 32)}) == wrong
    assert (await api("POST", "/swarm/unlock", {"UnlockKey": unlock_key_text(node.unlock_key)}))[0] == 200
    assert (await api("GET", "/services"))[0] == 200


async def test_init_applies_its_settings_and_refuses_unsupported_ones_by_name(api: Api) -> None:
    for body, name in (({"Spec": {"Pyswarm": {"Interval": 5}}}, "Spec.Pyswarm.Interval"),):
        status, answer = await api("POST", "/swarm/init", body)
        assert (status, answer["message"]) == (400, f"{name} is not supported by this version of pyswarm")
    body = {
        "AdvertiseAddr": "192.0.2.1",
        "DataPathAddr": "eth1",
        "DefaultAddrPool": ["10.20.0.0/16"],
        "SubnetSize": 26,
        "Availability": "drain",
        "Spec": {
            "Orchestration": {"TaskHistoryRetentionLimit": 2},
            "Dispatcher": {"HeartbeatPeriod": 2 * 10**9},
            "TaskDefaults": {"LogDriver": {"Name": "local"}},
            "Raft": {"SnapshotInterval": 500, "HeartbeatTick": 0, "KeepOldSnapshots": None},
        },
        "EtcdEndpoints": ["https://192.0.2.9:2379"],
    }
    assert (await api("POST", "/swarm/init", body))[0] == 200
    (options,) = api.rig.node.inits
    assert options.data_path_addr == "eth1"
    assert (options.advertise_addr, options.default_addr_pool, options.subnet_size) == (
        "192.0.2.1",
        ("10.20.0.0/16",),
        26,
    )
    assert (options.availability, options.etcd_endpoints) == ("drain", ("https://192.0.2.9:2379",))
    assert (options.spec.task_history_limit, options.spec.heartbeat_period_ns) == (2, 2 * 10**9)
    assert options.spec.log_driver == Driver(name="local")
    settings = ("--task-history-limit", "--dispatcher-heartbeat", "--log-driver", "--snapshot-interval")
    assert options.given_settings == settings
    assert options.spec.raft == RaftSettings(snapshot_interval=500)


@pytest.mark.parametrize(
    ("extras", "allowed"),
    [
        ({}, set(ALLOWED_AT_INIT)),
        ({"Pyswarm": {"Policy": {"Nodes": {"bind": ["node.role==worker"]}}}}, set(ALLOWED_AT_INIT)),
        ({"Pyswarm": {"Policy": {"Allowed": ["bind"]}}}, {"bind"}),
        ({"Pyswarm": {"Policy": {"Allowed": []}}}, set()),
    ],
)
async def test_a_new_swarm_allows_the_same_as_dockers_unless_a_policy_is_given(
    api: Api, extras: dict[str, Any], allowed: set[str]
) -> None:
    assert (await api("POST", "/swarm/init", {"Spec": extras}))[0] == 200
    assert set(api.rig.node.inits[0].spec.pyswarm.policy.allowed) == allowed


async def test_raft_settings_are_kept_and_shown(swarm: Api) -> None:
    found = (await swarm("GET", "/swarm"))[1]
    assert found["Spec"]["Raft"] == {
        "SnapshotInterval": 10000, "KeepOldSnapshots": 0, "LogEntriesForSlowFollowers": 500, "ElectionTick": 10,
        "HeartbeatTick": 1,
    }  # fmt: skip
    found["Spec"]["Raft"] |= {"SnapshotInterval": 77, "KeepOldSnapshots": 3, "ElectionTick": 0}
    assert (await swarm("POST", f"/swarm/update?version={found['Version']['Index']}", found["Spec"]))[0] == 200
    shown = (await swarm("GET", "/swarm"))[1]["Spec"]["Raft"]
    assert (shown["SnapshotInterval"], shown["KeepOldSnapshots"], shown["ElectionTick"]) == (77, 3, 10)


async def test_joining_with_an_invalid_token_is_refused(api: Api) -> None:
    assert (await api("POST", "/swarm/join", {"JoinToken": "x"}))[0] == 400
    body = {"RemoteAddrs": ["192.0.2.1:2377"], "JoinToken": "x", "ListenAddr": "0.0.0.0:2377"}
    status, answer = await api("POST", "/swarm/join", body)
    assert (status, "valid join token" in answer["message"]) == (400, True)


async def test_the_address_that_a_manager_advertises_can_be_changed(swarm: Api) -> None:
    assert await swarm("POST", "/pyswarm/swarm/advertise?addr=192.0.2.7") == (200, {"Addr": "192.0.2.7"})
    assert (await swarm("GET", "/info"))[1]["Swarm"]["NodeAddr"] == "192.0.2.7"
    assert await swarm("POST", "/pyswarm/swarm/advertise") == (200, {"Addr": "192.0.2.7"})
