"""``stack deploy`` sends only what changes, and independent updates side by side, to a real manager."""

import asyncio
import itertools
import threading
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from support.compose_swarm import ComposeSwarm, compose_swarm
from support.managers import eventually

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.stack.side_by_side import MAX_WIDTH, REQUESTS_PER_CONNECTION
from pyswarm.cli.shared.errors import DaemonError, NoDaemon
from pyswarm.cli.tasks.progress import convergence
from pyswarm.common.errors import Unavailable
from pyswarm.common.types import ImageCopy, NodeAvailability
from pyswarm.manager.nodes.queries.broker import Answers
from pyswarm.manager.tasks.deployments.history import history_of
from pyswarm.proto.queries import FIND_IMAGE, IMAGE_VOLUMES

pytestmark = pytest.mark.slow

UP_TO_DATE = "Stack app is up to date\n"
QUICK = {"update_config": {"monitor": "50ms"}, "restart_policy": {"delay": "50ms"}}
#: So many services are updated two at a time.
FOR_TWO = 2 * REQUESTS_PER_CONNECTION


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    monkeypatch.setattr(convergence, "_POLL_S", 0.02)
    async with compose_swarm(tmp_path, monkeypatch) as made:
        yield made


async def deploy(swarm: ComposeSwarm, *options: str, code: int = 0) -> str:
    argv = ("stack", "deploy", "--resolve-image", "never", "--no-backup", "-c", "compose.yaml", *options, "app")
    return await swarm.pyswarm(*argv, code=code)


def service(revision: int = 1, image: str = "web", **deployed: Any) -> dict[str, Any]:
    return {"image": image, "environment": {"REVISION": str(revision)}, "deploy": {**QUICK, **deployed}}


def write_idle(swarm: ComposeSwarm, count: int, revision: int) -> None:
    swarm.write({f"s{number:03}": service(revision, replicas=0) for number in range(count)})


def updated(output: str) -> list[str]:
    lines = (line.split() for line in output.splitlines() if line.startswith("Updating service "))
    return [words[2].removeprefix("app_") for words in lines]


def revisions(swarm: ComposeSwarm) -> list[str]:
    services = sorted(swarm.store.view.services.values(), key=lambda each: each.spec.name)
    return [each.spec.task_template.container_spec.env[0].removeprefix("REVISION=") for each in services]


async def until_updated(swarm: ComposeSwarm, name: str) -> None:
    def is_completed() -> bool:
        status = swarm.service(name).update_status
        return status is not None and status.state == "completed"

    await eventually(is_completed, f"the update of {name} is completed")


def around_updates(monkeypatch: pytest.MonkeyPatch, around: Callable[[str, Callable[[], Any]], Any]) -> None:
    """Has each attempt to update a service made by ``around``, which gets the service's ID and the attempt."""
    send_change = Client._send_change

    def sent(client: Client, path: str, *rest: Any) -> Any:
        if not (path.startswith("/services/") and path.endswith("/update")):
            return send_change(client, path, *rest)
        return around(path.split("/")[2], lambda: send_change(client, path, *rest))

    monkeypatch.setattr(Client, "_send_change", sent)


async def test_the_cost_of_a_hundred_services_follows_what_changes(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_idle(swarm, 100, 1)
    await deploy(swarm)
    requests, asked = list[str](), Counter[str]()
    queries, raft, request = swarm.api.cluster.managers[0].queries, swarm.api.cluster.raft, Client.request

    def counted(client: Client, method: str, path: str, *rest: Any) -> Any:
        requests.append(f"{method} {path}")
        return request(client, method, path, *rest)

    async def answer_none(query: Any, nodes: Any, **_limits: Any) -> Answers[Any]:
        asked[query.name] += 1
        await asyncio.sleep(0)
        return Answers(dict.fromkeys(nodes, ImageCopy() if query is FIND_IMAGE else None))

    monkeypatch.setattr(Client, "request", counted)
    monkeypatch.setattr(queries, "ask_all", answer_none)
    monkeypatch.setattr(queries, "listening", lambda: [node.id for node in swarm.store.view.nodes.values()])
    writes = raft.proposed
    assert await deploy(swarm) == UP_TO_DATE
    assert len(requests) <= 12, requests
    assert raft.proposed == writes
    assert asked == {FIND_IMAGE.name: 1}

    # The barrier breaks unless the updates come in full batches.
    together, first = threading.Barrier(MAX_WIDTH), {swarm.service(f"s{number:03}").id for number in range(96)}

    def in_batches(service_id: str, attempt: Callable[[], Any]) -> Any:
        if service_id in first:
            together.wait(60)
        return attempt()

    around_updates(monkeypatch, in_batches)
    write_idle(swarm, 100, 2)
    asked.clear()

    assert updated(await deploy(swarm)) == [f"s{number:03}" for number in range(100)]
    assert revisions(swarm) == ["2"] * 100
    assert asked[FIND_IMAGE.name] == 2, "once for the plan, and once for the updates"
    assert asked[IMAGE_VOLUMES.name] <= MAX_WIDTH


async def test_an_unchanged_service_keeps_its_version_and_its_rollback_target(swarm: ComposeSwarm) -> None:
    secrets = {"token": {"file": "token"}}
    Path("token").write_text("first")
    for revision in (1, 2):
        services = {"db": service(revision), "web": {**service(), "secrets": ["token"]}, "old": service()}
        swarm.write(services, secrets=secrets)
        output = await deploy(swarm, "--detach=false")
    assert updated(output) == ["db"]
    await until_updated(swarm, "db")
    db = swarm.service("db")
    assert await deploy(swarm, "--detach=false") == UP_TO_DATE

    Path("token").write_text("second")
    del services["old"]
    swarm.write(services, secrets=secrets)
    output = await deploy(swarm, "--prune")
    assert output.startswith("Updating secret app_token (version 2)\nRemoving service app_old\n")
    assert updated(output) == ["web"]
    now = swarm.service("db")
    assert (now.spec_version, now.previous_spec) == (db.spec_version, db.previous_spec)
    assert len(history_of(swarm.store.view, "app")) == 3


async def test_an_unchanged_service_is_sent_if_its_update_has_an_effect(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    failed = service(image="crash", restart_policy={"condition": "none"})
    job = {"image": "once", "deploy": {"mode": "replicated-job"}}
    swarm.write({"failed": failed, "job": job, "plain": service(), "stopped": service(), "undone": service()})
    await deploy(swarm)
    with closing(Client(swarm.api.rig.host)) as client:
        await asyncio.to_thread(client.post, "/pyswarm/services/app_stopped/stop")
    await swarm.pyswarm("service", "update", "--env-add", "A=1", "app_undone")
    await swarm.pyswarm("service", "rollback", "app_undone")
    assert updated(await deploy(swarm)) == ["failed", "job", "stopped", "undone"]
    await eventually(lambda: "app_stopped.1" in swarm.running(), "the stopped service runs")
    monkeypatch.setenv("DOCKER_CONFIG", "/nonexistent")
    assert "plain" in updated(await deploy(swarm, "--with-registry-auth"))


async def test_a_secret_that_was_pinned_by_hand_follows_its_versions_again(swarm: ComposeSwarm) -> None:
    Path("token").write_text("first")
    await swarm.pyswarm("secret", "create", "token", "token")
    swarm.write({"web": {**service(replicas=0), "secrets": ["token"]}}, secrets={"token": {"external": True}})
    await deploy(swarm)
    pin = ("--secret-rm", "token", "--secret-add", "source=token@1,target=token")
    await swarm.pyswarm("service", "update", "-d", *pin, "app_web")
    assert "~ service app_web" in await swarm.pyswarm(
        "stack", "diff", "--resolve-image", "never", "-c", "compose.yaml", "app"
    )
    assert updated(await deploy(swarm)) == ["web"]


async def test_the_wait_includes_an_unchanged_service_that_does_not_run(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    image = f"web:1@sha256:{'0' * 64}"
    for revision in (1, 2):
        swarm.write({"web": service(revision, image)})
        await deploy(swarm, "--detach=false")
    await until_updated(swarm, "web")
    # The task's successor is rejected until the image is back.
    swarm.agents.missing.add(image)
    (task,) = swarm.agents.containers.values()
    await swarm.agents.set_availability(task.node_id, NodeAvailability.DRAIN)
    await eventually(lambda: not swarm.running(), "the task has ended")
    polls, poll = itertools.count(), convergence._poll

    def recovering(*arguments: Any) -> Any:
        if next(polls) == 2:
            swarm.agents.missing.clear()
        return poll(*arguments)

    monkeypatch.setattr(convergence, "_poll", recovering)
    output = await deploy(swarm, "--detach=false")
    assert (updated(output), list(swarm.running())) == ([], ["app_web.1"]), output
    assert "Service converged" in output


async def test_a_failing_service_takes_a_build_that_came_after_its_creation(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    swarm.write({"web": service(image="crash")})
    await deploy(swarm)
    await eventually(lambda: len(swarm.store.view.tasks.by_service(swarm.service("web").id)) > 1, "a task fails")
    queries, key = swarm.api.cluster.managers[0].queries, "1" * 64

    async def answer_build(query: Any, nodes: Any, **_limits: Any) -> Answers[Any]:
        await asyncio.sleep(0)
        return Answers(dict.fromkeys(nodes, ImageCopy(key=key) if query is FIND_IMAGE else None))

    monkeypatch.setattr(queries, "ask_all", answer_build)
    monkeypatch.setattr(queries, "listening", lambda: [node.id for node in swarm.store.view.nodes.values()])
    assert updated(await deploy(swarm)) == ["web"]
    assert swarm.service("web").spec.pyswarm.image_key == key


async def test_a_stack_is_not_up_to_date_if_the_users_host_does_not_say_whether_it_has_a_new_build(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_idle(swarm, 1, revision=1)
    await deploy(swarm)
    queries = swarm.api.cluster.managers[0].queries

    async def time_out(_query: Any, nodes: Any, **_limits: Any) -> Answers[Any]:
        await asyncio.sleep(0)
        return Answers({}, failed=dict.fromkeys(nodes, Unavailable("the engine is busy")))

    monkeypatch.setattr(queries, "ask_all", time_out)
    monkeypatch.setattr(queries, "listening", lambda: [node.id for node in swarm.store.view.nodes.values()])
    output = await deploy(swarm)
    assert "did not say whether it has a new image" in output
    assert UP_TO_DATE not in output


async def test_every_service_is_sent_to_a_manager_that_cannot_name_the_unsettled_images(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_idle(swarm, 1, revision=1)
    await deploy(swarm)
    post = Client.post

    def as_previous_release(client: Client, path: str, *rest: Any, **named: Any) -> Any:
        answer = post(client, path, *rest, **named)
        if path == "/pyswarm/stacks/compare":
            del answer["UnsettledServices"]
        return answer

    monkeypatch.setattr(Client, "post", as_previous_release)
    assert updated(await deploy(swarm)) == ["s000"]


async def test_a_variable_without_a_value_differs_from_the_text_null(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PASSWORD", raising=False)
    for variable in ("PASSWORD=null", "PASSWORD"):
        swarm.write({"web": {**service(replicas=0), "environment": [variable]}})
        await deploy(swarm)
        assert swarm.service("web").spec.task_template.container_spec.env == (variable,)


async def test_an_invalid_addition_to_an_existing_service_is_not_up_to_date(swarm: ComposeSwarm) -> None:
    Path("token").write_text("first")
    secrets = {name: {"file": "token"} for name in ("new", "old")}
    new, old = ({"source": name, "target": "token"} for name in secrets)
    web = {**service(replicas=0), "secrets": [old]}
    job = {"image": "once", "deploy": {"mode": "replicated-job", "labels": {"pyswarm.schedule": "0 3 * * *"}}}
    swarm.write({"web": web, "job": job}, secrets=secrets)
    await deploy(swarm)
    assert await deploy(swarm) == UP_TO_DATE

    swarm.write({"web": {**web, "secrets": [new, old]}, "job": job}, secrets=secrets)
    assert "failed to update service app_web" in await deploy(swarm, code=1)
    swarm.write({"web": web, "job": {**job, "deploy": {**job["deploy"], **QUICK}}}, secrets=secrets)
    assert "Jobs may not have an update config" in await deploy(swarm, code=1)


async def test_an_invalid_value_of_an_existing_service_is_refused_in_one_line(swarm: ComposeSwarm) -> None:
    swarm.write({"web": service(replicas=0)})
    await deploy(swarm)
    for wrong in (
        service(update_config={"failure_action": "bogus"}),
        service(restart_policy={"condition": "bogus"}),
        service(endpoint_mode="bogus"),
        service(replicas=2**70),
        service(mode="global"),
        {**service(), "ports": [{"target": 80, "protocol": "bogus"}]},
        {**service(), "ports": [{"target": 80, "mode": "bogus"}]},
        {**service(), "ports": [{"target": 2**40}]},
        {**service(), "volumes": [{"type": "bogus", "target": "/a"}]},
        {**service(), "volumes": [{"type": "volume"}]},
        {**service(), "tmpfs": [""]},
    ):
        swarm.write({"web": wrong})
        assert len((await deploy(swarm, code=1)).splitlines()) == 1


async def test_a_refusal_ends_the_deployment_after_the_updates_beside_it(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_idle(swarm, FOR_TWO, 1)
    await deploy(swarm)
    refused = {swarm.service("s002").id}

    def refusing(service_id: str, attempt: Callable[[], Any]) -> Any:
        if service_id in refused:
            raise DaemonError(400, "no")
        return attempt()

    around_updates(monkeypatch, refusing)
    write_idle(swarm, FOR_TWO, 2)
    output = await deploy(swarm, code=1)
    assert updated(output) == ["s000", "s001", "s002", "s003"]
    assert "failed to update service app_s002" in output
    assert "".join(revisions(swarm)) == "22121111"
    assert history_of(swarm.store.view, "app")[-1].state.value == "incomplete"

    refused.add(swarm.service("s003").id)
    write_idle(swarm, FOR_TWO, 3)
    assert "WARNING: failed to update service app_s003" in await deploy(swarm, code=1)
    refused.clear()
    assert updated(await deploy(swarm)) == [f"s{number:03}" for number in range(2, FOR_TWO)]


async def test_updates_side_by_side_whose_answers_are_lost_are_made_once(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_idle(swarm, FOR_TWO, 1)
    await deploy(swarm)
    unanswered = {swarm.service(name).id for name in ("s000", "s001")}

    def losing(service_id: str, attempt: Callable[[], Any]) -> Any:
        answer = attempt()
        if service_id in unanswered:
            unanswered.remove(service_id)
            raise NoDaemon("the daemon has closed the connection")
        return answer

    around_updates(monkeypatch, losing)
    write_idle(swarm, FOR_TWO, 2)
    await deploy(swarm)
    assert (revisions(swarm), unanswered) == (["2"] * FOR_TWO, set())
    previous = (each.previous_spec for each in swarm.store.view.services.values())
    assert all(spec and spec.task_template.container_spec.env == ("REVISION=1",) for spec in previous)
