"""The HTTP API with the whole service model: modes, pyswarm's own fields, warnings, and refusals."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import aiohttp
import pytest
from support.bad_services import BAD_SERVICES, whole
from support.gateway_fakes import running_gateway
from support.requests import Api

from pyswarm.common.types import ClusterExtras, Policy, Rejection, TaskDiagnosis


@pytest.fixture
async def swarm(tmp_path: Path) -> AsyncIterator[Api]:
    async with (
        running_gateway(tmp_path) as rig,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(rig.socket))) as session,
    ):
        api = Api(rig, session)
        await api("POST", "/swarm/init", {})
        rig.control.add_node("h2")
        yield api


async def create(swarm: Api, name: str = "web", **fields: Any) -> Any:
    status, answer = await swarm("POST", "/services/create", {**whole(fields), "Name": name})
    assert status == 201, answer
    return (await swarm("GET", f"/services/{answer['ID']}"))[1]


async def test_invalid_services_are_refused_in_one_line_and_change_nothing(swarm: Api) -> None:
    good = await create(swarm, "bad")
    path = f"/services/bad/update?version={good['Version']['Index']}"
    for part, text in BAD_SERVICES:
        assert await swarm("POST", "/services/create", whole(part)) == (400, {"message": text})
        status, answer = await swarm("POST", path, whole(part))
        assert (status, answer["message"]) == (400, text)
    assert [service["ID"] for service in (await swarm("GET", "/services"))[1]] == [good["ID"]]
    assert (await swarm("GET", "/services/bad"))[1] == good


@pytest.mark.parametrize(
    ("mode", "status"),
    [
        ({"Replicated": {"Replicas": 2}}, {"RunningTasks": 2, "DesiredTasks": 2, "CompletedTasks": 0}),
        ({"Global": {}}, {"RunningTasks": 2, "DesiredTasks": 2, "CompletedTasks": 0}),
        (
            {"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 3}},
            {"RunningTasks": 0, "DesiredTasks": 2, "CompletedTasks": 3},
        ),
    ],
)
async def test_lists_count_tasks_of_each_mode(swarm: Api, mode: Any, status: Any) -> None:
    created = await create(swarm, Mode=mode)
    assert created["Spec"]["Mode"] == mode
    assert ("JobStatus" in created) == ("ReplicatedJob" in mode)
    (listed,) = (await swarm("GET", "/services?status=true"))[1]
    assert listed["ServiceStatus"] == status
    assert "ServiceStatus" not in (await swarm("GET", "/services"))[1][0]


async def test_tasks_of_every_mode_have_dockers_fields(swarm: Api) -> None:
    await create(swarm, "everywhere", Mode={"Global": {}})
    await create(swarm, "batch", Mode={"ReplicatedJob": {"TotalCompletions": 2}})
    tasks = (await swarm("GET", "/tasks"))[1]
    spread = [task for task in tasks if task["Pyswarm"]["Name"].startswith("everywhere.")]
    assert {task["NodeID"] for task in spread} == set(swarm.rig.control.nodes)
    assert not any("Slot" in task or "JobIteration" in task for task in spread)
    jobs = [task for task in tasks if task["Pyswarm"]["Name"].startswith("batch.")]
    assert [task.get("Slot", 0) for task in jobs] == [0, 1]
    assert all(task["JobIteration"] == {} and task["DesiredState"] == "complete" for task in jobs)
    for filters, number in (({"runtime": ["container"]}, 4), ({"desired-state": ["complete"]}, 2)):
        text = quote(str(filters).replace("'", '"'))
        assert len((await swarm("GET", f"/tasks?filters={text}"))[1]) == number


async def test_options_that_docker_lacks_are_kept_by_stock_clients_and_removed_if_emptied(swarm: Api) -> None:
    ours = {"DependsOn": [{"Service": "db"}], "ProgressDeadline": 5}
    template = {"ContainerSpec": {"Image": "busybox"}, "Pyswarm": {"CpusetCpus": "0"}}
    created = await create(swarm, Pyswarm=ours, TaskTemplate=template)
    assert created["Spec"]["Pyswarm"] == ours

    async def update(spec: Any) -> Any:
        version = (await swarm("GET", "/services/web"))[1]["Version"]["Index"]
        assert (await swarm("POST", f"/services/web/update?version={version}", spec))[0] == 200
        return (await swarm("GET", "/services/web"))[1]["Spec"]

    stock = {key: value for key, value in created["Spec"].items() if key != "Pyswarm"}
    stock["TaskTemplate"] = {k: v for k, v in stock["TaskTemplate"].items() if k != "Pyswarm"}
    assert await update(stock) == created["Spec"]
    emptied = await update({**stock, "Pyswarm": {}})
    assert "Pyswarm" not in emptied
    assert emptied["TaskTemplate"]["Pyswarm"] == {"CpusetCpus": "0"}
    assert (
        "Pyswarm"
        not in (await update({**stock, "TaskTemplate": {**stock["TaskTemplate"], "Pyswarm": None}}))[
            "TaskTemplate"
        ]
    )


async def test_an_update_by_a_stock_client_keeps_drain_order_and_policy(swarm: Api) -> None:
    node = (await swarm("GET", "/nodes/h2"))[1]
    ordered = {**node["Spec"], "Pyswarm": {"DrainOrder": "start-first"}}
    for spec in (ordered, {**node["Spec"], "Availability": "drain"}):
        version = (await swarm("GET", "/nodes/h2"))[1]["Version"]["Index"]
        assert (await swarm("POST", f"/nodes/h2/update?version={version}", spec))[0] == 200
    assert (await swarm("GET", "/nodes/h2"))[1]["Spec"]["Pyswarm"] == {"DrainOrder": "start-first"}
    found = (await swarm("GET", "/swarm"))[1]
    stricter = {**found["Spec"], "Pyswarm": {"Policy": {"Allowed": ["bind"]}}}
    stock = {key: value for key, value in found["Spec"].items() if key != "Pyswarm"}
    for spec in (stricter, stock):
        assert (await swarm("POST", "/swarm/update?version=1", spec))[0] == 200
    assert swarm.rig.control.cluster.spec.pyswarm == ClusterExtras(policy=Policy(allowed=("bind",)))
    assert (await swarm("GET", "/swarm"))[1]["Spec"]["Pyswarm"]["Policy"]["Allowed"] == ["bind"]


async def test_warnings_and_registry_credentials_are_passed_on(swarm: Api) -> None:
    swarm.rig.control.warnings = ["no node has 64GiB of memory: tasks will wait"]
    auth = {"X-Registry-Auth": "eyJ1c2VybmFtZSI6ImEifQ=="}
    status, answer = await swarm("POST", "/services/create", {**whole({}), "Name": "web"}, **auth)
    assert (status, answer["Warnings"]) == (201, swarm.rig.control.warnings)
    stored = swarm.rig.control.services[answer["ID"]]
    assert stored.pull_auth.value == auth["X-Registry-Auth"]
    assert auth["X-Registry-Auth"] not in str((await swarm("GET", "/services/web"))[1])
    path = f"/services/web/update?version={stored.version.index}"
    spec = {**whole({}), "Name": "web"}
    assert await swarm("POST", f"{path}&registryAuthFrom=x", spec) == (
        400,
        {"message": "invalid registryAuthFrom 'x'"},
    )
    status, answer = await swarm("POST", f"{path}&registryAuthFrom=spec", spec)
    assert (status, answer) == (200, {"Warnings": swarm.rig.control.warnings})


async def test_why_returns_the_reasons_of_waiting_tasks(swarm: Api) -> None:
    web = await create(swarm)
    assert (await swarm("GET", "/pyswarm/services/web/why"))[1] == {"ServiceID": web["ID"], "ServiceName": "web"}
    reasons = (Rejection(filter="resources", nodes=2, names=("h1", "h2"), hint="reserve less"),)
    swarm.rig.control.waiting = tuple(
        TaskDiagnosis(task_id="t", name=f"web.{slot}", text="no suitable node", rejections=reasons)
        for slot in (1, 2)
    )
    whole_answer = (await swarm("GET", "/v1.41/pyswarm/services/web/why"))[1]
    assert [task["Name"] for task in whole_answer["Tasks"]] == ["web.1", "web.2"]
    (one,) = (await swarm("GET", "/pyswarm/services/web/why?task=2"))[1]["Tasks"]
    assert one["Rejections"] == [
        {"Filter": "resources", "Nodes": 2, "Names": ["h1", "h2"], "Hint": "reserve less"}
    ]
    for path, code in (("x/why", 404),):
        assert (await swarm("GET", f"/pyswarm/services/{path}"))[0] == code
