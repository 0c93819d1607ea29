"""The commands of ``pyswarm compose`` for a deployed project, against a real manager."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from support.compose_swarm import ComposeSwarm, compose_swarm
from support.raft_cluster import eventually

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.specs.digests import FailedLookup, ImageResolver
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.manager.consensus.state.statuses import status_of
from pyswarm.manager.monitoring.status.services import examine, service_problem
from pyswarm.manager.tasks.orchestrator.follower import VersionFollower

pytestmark = pytest.mark.slow

UP_TO_DATE = "Project app is up to date"
QUICK = {"restart_policy": {"delay": "50ms"}, "update_config": {"monitor": "50ms"}}
AFTER_MIGRATION = {"migrate": {"condition": "service_completed_successfully"}}
_TLS_FILES = {"cacert": "ca", "cert": "cert", "key": "key"}
ONCE = {"image": "once", "pull_policy": "never"}


def service(image: str = "web", **keys: Any) -> dict[str, Any]:
    return {"image": image, "pull_policy": "never", **keys, "deploy": {**QUICK, **keys.get("deploy", {})}}


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    async with compose_swarm(tmp_path, monkeypatch) as swarm:
        yield swarm


def times(swarm: ComposeSwarm, name: str) -> tuple[Any, Any]:
    """When the service's newest task began to run, and when it was told to stop."""
    task = max(swarm.store.view.tasks.by_service(swarm.service(name).id), key=lambda each: each.created_at)
    return task.status.running_since, next((each.at for each in task.history if each.event == "stopped"), None)


@pytest.mark.parametrize("again", [("start",), ("up",), ("up", "--no-recreate"), ("restart",)])
async def test_stopped_services_keep_their_specs_and_come_back(
    swarm: ComposeSwarm, again: tuple[str, ...]
) -> None:
    modes = {"web": {"replicas": 3}, "agent": {"mode": "global"}}
    jobs = {"job": {"mode": "replicated-job", "replicas": 2}, "sweep": {"mode": "global-job"}}
    swarm.write({name: service(deploy=deploy) for name, deploy in (modes | jobs).items()})
    await swarm.compose("up", "-d")
    await eventually(lambda: len(swarm.running()) == 9)
    running, specs = swarm.running(), {name: swarm.service(name).spec for name in modes | jobs}

    assert " Container app_agent.h2 Stopped " in await swarm.compose("stop")
    assert not swarm.running()
    for name, spec in specs.items():
        stopped, view = swarm.service(name), swarm.store.view
        later = stopped.updated_at.replace(year=2999)
        assert (stopped.spec, stopped.previous_spec, status_of(view, stopped).desired_tasks) == (spec, None, 0)
        assert service_problem(view, examine(view, stopped, later), None, later) is None
    assert "0/3 (stopped)" in await swarm.pyswarm("service", "ls")
    assert await swarm.compose("ls", "-q") == ""
    assert json.loads(await swarm.compose("ls", "-a", "--format", "json"))[0]["Status"] == "exited(9)"
    assert "~ service app_web: start" in await swarm.compose("diff", "--exit-code", code=1)
    assert 'service "web" is not running' in await swarm.compose("exec", "web", "true", code=1)

    assert UP_TO_DATE not in await swarm.compose(*again, *(["-d"] if "up" in again else []))
    await eventually(lambda: swarm.running().keys() == running.keys())
    assert not set(swarm.running().values()) & set(running.values())


async def test_a_start_uses_the_slots_that_were_stopped(swarm: ComposeSwarm) -> None:
    swarm.write({"web": service(deploy={"replicas": 3})})
    await swarm.compose("up")
    first = swarm.store.view.tasks.by_slot(swarm.service("web").id, 1)[0]
    swarm.agents.missing.add("web")
    await swarm.agents.fail(first.id)
    await swarm.pyswarm("service", "scale", "-d", "app_web=2")
    await eventually(lambda: not swarm.store.view.tasks.by_slot(first.service_id, 1))
    swarm.agents.missing.remove("web")
    await swarm.compose("stop")
    await swarm.compose("start")
    assert sorted(swarm.running()) == ["app_web.2", "app_web.3"]


async def test_services_stop_in_reverse_order_and_start_in_order(swarm: ComposeSwarm) -> None:
    swarm.write({"db": service(), "api": service(depends_on=["db"]), "web": service(depends_on=["api"])})
    await swarm.compose("up")
    swarm.agents.stop_s = swarm.agents.start_s = 0.1
    await swarm.compose("stop")
    web, api, db = (times(swarm, name)[1] for name in ("web", "api", "db"))
    assert min(api - web, db - api).total_seconds() >= 0.1
    await swarm.compose("start", "web")
    assert times(swarm, "db")[0] < times(swarm, "api")[0] < times(swarm, "web")[0]

    await swarm.compose("stop", "db")
    assert sorted(swarm.running()) == ["app_api.1", "app_web.1"]
    await swarm.compose("stop")
    await swarm.compose("up", "--no-deps", "web")
    assert sorted(swarm.running()) == ["app_web.1"]
    await swarm.compose("up")
    lines = [line.split(maxsplit=1)[1] for line in (await swarm.compose("down")).splitlines()[:6]]
    assert lines == [f"app_{name}.1 {word} " for name in ("web", "api", "db") for word in ("Stopping", "Stopped")]
    assert not swarm.store.view.services


async def test_down_of_a_service_returns_when_its_tasks_have_ended(swarm: ComposeSwarm) -> None:
    swarm.write({"web": service(), "worker": service()})
    await swarm.compose("up")
    swarm.agents.stop_s = 0.5
    await swarm.compose("down", "worker")
    assert sorted(swarm.running()) == ["app_web.1"]


async def test_start_runs_what_has_exited_and_rm_removes_only_that(swarm: ComposeSwarm) -> None:
    once = {**ONCE, "restart": "no"}
    swarm.write({"migrate": ONCE, "seed": once, "web": service(depends_on=AFTER_MIGRATION)})
    await swarm.compose("up")
    running, before = swarm.running(), {name: times(swarm, name)[0] for name in ("migrate", "seed")}
    await swarm.compose("start")
    assert all(times(swarm, name)[0] > at for name, at in before.items())
    assert "exited with status code 0" in await swarm.compose("wait", "migrate", "seed")
    await eventually(lambda: swarm.running() == running and times(swarm, "seed")[1] is not None)

    assert "add --force" in await swarm.compose("rm", code=1)
    assert "Going to remove app_migrate, app_seed\n" in await swarm.compose("rm", "-f")
    assert await swarm.compose("rm", "-f") == "No stopped containers\n"
    assert "has no container to start" in await swarm.compose("start", "seed", code=1)
    await swarm.compose("rm", "-fs")
    assert (len(swarm.store.view.services), swarm.running()) == (0, {})


async def test_wait_exits_with_the_code_of_the_task(swarm: ComposeSwarm) -> None:
    swarm.write({"tests": service("crash"), "web": service()})
    await swarm.compose("up", "-d")
    assert "exited with status code 1" in await swarm.compose("wait", "--down-project", "tests", code=1)
    assert not swarm.store.view.services


async def test_restart_replaces_the_tasks_of_services_that_ask_for_it(swarm: ComposeSwarm) -> None:
    follows = {"db": {"condition": "service_healthy", "restart": True}}
    db = service(healthcheck={"test": "true"})
    swarm.write({"db": db, "api": service(depends_on=follows), "web": service(depends_on=["db"])})
    await swarm.compose("up")

    async def replaced(*argv: str) -> list[str]:
        before = swarm.running()
        await swarm.compose("restart", *argv)
        return sorted(name for name, task_id in swarm.running().items() if task_id != before[name])

    assert await replaced("db") == ["app_api.1", "app_db.1"]
    assert await replaced("--no-deps", "db") == ["app_db.1"]
    assert UP_TO_DATE in await swarm.compose("up")
    assert "no such service: other" in await swarm.compose("restart", "other", code=1)
    assert "no such service: other" in await swarm.compose("-p", "app", "stop", "other", code=1)


async def test_a_new_secret_leaves_a_service_stopped_and_an_update_starts_it(swarm: ComposeSwarm) -> None:
    follower = VersionFollower(swarm.store, SystemClock())
    swarm.api.cluster.owner.spawn(follower.run(), follower.name)
    (swarm.directory / "t").write_text("first")
    swarm.write({"web": service(secrets=["token"])}, secrets={"token": {"file": "t"}})
    await swarm.compose("up")
    await swarm.compose("stop")
    (swarm.directory / "t").write_text("second")
    assert "Stopped service app_web gets it" in await swarm.pyswarm("secret", "update", "app_token", "t")
    await eventually(lambda: swarm.service("web").previous_spec is not None)
    assert "it is stopped" in await swarm.pyswarm("service", "why", "app_web")
    await swarm.pyswarm("service", "scale", "app_web=2")
    assert len(swarm.running()) == 2


async def test_stop_leaves_the_services_of_other_profiles(swarm: ComposeSwarm) -> None:
    swarm.write({"web": service(), "debug": service(profiles=["tools"])})
    await swarm.compose("--profile", "tools", "up")
    await swarm.compose("stop")
    assert list(swarm.running()) == ["app_debug.1"]
    await swarm.compose("-p", "app", "stop")
    assert not swarm.running()


async def test_an_invalid_signal_is_refused(swarm: ComposeSwarm) -> None:
    swarm.write({"web": service()})
    await swarm.compose("up")
    assert "invalid signal: NO" in await swarm.compose("kill", "-s", "NO", code=1)


@pytest.mark.parametrize("failure_action", ["pause", "rollback"])
async def test_commands_never_use_the_task_of_a_failed_update(swarm: ComposeSwarm, failure_action: str) -> None:
    def write(image: str) -> None:
        update = {"monitor": "50ms", "failure_action": failure_action}
        swarm.write({"web": service(image, ports=["8080:80"], deploy={"update_config": update})})

    write("web")
    await swarm.compose("up", "-d")
    assert await swarm.compose("port", "web", "80") == "0.0.0.0:8080\n"
    assert "no port 81/tcp for container app_web.1: 80/tcp" in await swarm.compose("port", "web", "81", code=1)
    assert "not running container #2" in await swarm.compose("port", "--index", "2", "web", "80", code=1)
    write("missing")
    await swarm.compose("up", "-d")
    for _ in ("while it fails", "afterwards"):
        assert "does not run its new version" in await swarm.compose("exec", "web", "true", code=1)
    write("web")
    await swarm.compose("up")
    assert await swarm.compose("port", "web", "80") == "0.0.0.0:8080\n"


async def test_a_pulled_build_is_the_version_of_the_files_after_a_rollback(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    def look_up(_resolver: ImageResolver, image: str, _auth: str) -> Any:
        return {"Descriptor": {"digest": f"sha256:{'a' * 64}"}} if image == "web:1" else FailedLookup("down")

    def write(image: str) -> None:
        update = {"monitor": "50ms", "failure_action": "rollback"}
        swarm.write({"web": service(image, build=".", ports=["8080:80"], deploy={"update_config": update})})

    monkeypatch.setattr(ImageResolver, "_look_up", look_up)
    write("web:1")
    await swarm.compose("up", "--no-build", "--pull", "always")
    write("missing")
    await swarm.compose("up", "-d", "--no-build", "--pull", "always")
    assert "does not run its new version" in await swarm.compose("port", "web", "80", code=1)
    write("web:1")
    assert await swarm.compose("port", "web", "80") == "0.0.0.0:8080\n"


async def test_up_deploys_what_pull_has_found(swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch) -> None:
    digests, request = {"web:1": "a"}, Client.request

    def with_registry(client: Client, method: str, path: str, *args: Any, **kwargs: Any) -> Any:
        if not path.startswith("/distribution/"):
            return request(client, method, path, *args, **kwargs)
        if (digit := digests.get(path.split("/")[2])) is None:
            raise DaemonError(404, "manifest unknown")
        return {"Descriptor": {"digest": f"sha256:{digit * 64}"}}

    monkeypatch.setattr(Client, "request", with_registry)
    swarm.write({"web": service("web:1", pull_policy="missing")})
    await swarm.compose("up")
    running, digests["web:1"] = swarm.running(), "b"
    assert "Skipped Image is already present" in await swarm.compose("pull")
    assert " Image web:1 Pulled " in await swarm.compose("pull", "--policy", "always")
    assert swarm.running() == running
    digests["web:1"] = "c"
    await swarm.compose("up")
    assert swarm.service("web").spec.image == f"web:1@sha256:{'b' * 64}"
    await swarm.compose("up", "--pull", "always")
    assert UP_TO_DATE in await swarm.compose("up")
    assert swarm.service("web").spec.image == f"web:1@sha256:{'c' * 64}"

    swarm.write({"web": {"image": "other:1"}})
    assert "cannot pull other:1: manifest unknown" in await swarm.compose("pull", code=1)
    await swarm.compose("pull", "--ignore-pull-failures")


@pytest.mark.parametrize(
    ("before", "after", "key"),
    [
        ({}, {"driver_opts": {"encrypted": ""}}, "encrypted"),
        ({}, {"labels": {"team": "a"}}, "labels"),
        ({}, {"internal": True}, "internal"),
        ({}, {"ipam": {"config": [{"subnet": "10.77.0.0/24"}]}}, "ipam"),
        ({"driver_opts": {"com.docker.network.driver.mtu": "1300"}}, {}, "com.docker.network.driver.mtu"),
        ({"driver": "overlay"}, {"driver": "overlay", "attachable": True}, "attachable"),
    ],
)
async def test_up_refuses_a_network_that_it_cannot_change(
    swarm: ComposeSwarm, before: dict[str, Any], after: dict[str, Any], key: str
) -> None:
    swarm.write({"web": service()}, networks={"default": before})
    await swarm.compose("up")
    assert UP_TO_DATE in await swarm.compose("up")
    swarm.write({"web": service()}, networks={"default": after})
    for verb in ("up", "diff"):
        assert f"network app_default exists with other settings ({key})" in await swarm.compose(verb, code=1)
    assert UP_TO_DATE not in await swarm.compose("up", "--no-recreate")


async def test_up_to_date_is_said_only_of_the_whole_project(swarm: ComposeSwarm) -> None:
    def write(**changed: Any) -> None:
        swarm.write(
            {"db": service(**changed), "web": service(secrets=["token"])}, secrets={"token": {"file": "t"}}
        )

    (swarm.directory / "t").write_text("first")
    (swarm.directory / "u").write_text("second")
    write()
    await swarm.compose("up")
    write(command="other")
    for argv in (("web",), ("--no-recreate",)):
        assert "Nothing to change in project app, but" in await swarm.compose("up", *argv)
    swarm.agents.pull_s = 3600
    await swarm.compose("up", "-d")
    assert "an earlier update of app_db is not finished" in await swarm.compose("up", "-d")
    swarm.agents.pull_s = 0
    write()
    await swarm.compose("up")

    await swarm.pyswarm("secret", "update", "-d", "app_token", "u")
    said = await swarm.compose("up")
    assert "secret app_token and its file differ" in said
    assert UP_TO_DATE not in said
    (swarm.directory / "t").write_text("second")
    assert "differ" not in await swarm.compose("up")
    assert UP_TO_DATE in await swarm.compose("up")


async def test_other_commands_name_what_to_use(swarm: ComposeSwarm) -> None:
    assert "use 'pyswarm service scale" in await swarm.compose("scale", "web=2", code=1)
    assert "compose diff" in await swarm.compose("--dry-run", "up", code=1)
    short = await swarm.compose("--progress", "plain", "version", "--short")
    assert json.loads(await swarm.compose("version", "-f", "json")) == {"version": f"v{short.strip()}"}


async def test_users_act_only_on_their_own_stacks(swarm: ComposeSwarm) -> None:
    swarm.write({"web": service()})
    for project in ("app", "other"):
        await swarm.compose("-p", project, "up")
    foreign = swarm.store.view.services.find("other_web")
    operator = await swarm.api.new_user("ann", "operator", "--stack", "app")
    viewer = await swarm.api.new_user("bob", "viewer")

    async def compose(user: Path, *argv: str, code: int = 0) -> str:
        files = [f"--tls{flag}={user / name}.pem" for flag, name in _TLS_FILES.items()]
        host = ("-H", f"tcp://127.0.0.1:{swarm.api.port}", "--tlsverify", *files)
        return await swarm.pyswarm(*host, "compose", *argv, code=code)

    assert await compose(operator, "ls", "-q") == "app\n"
    assert "IMAGE ID" in await compose(operator, "images")
    for verb in ("stop", "start", "restart"):
        await compose(operator, verb)
    assert "--allow exec" in await compose(operator, "kill", "-s", "HUP", code=1)
    assert "role viewer" in await compose(viewer, "stop", code=1)
    assert "no such service" in await compose(operator, "-p", "other", "stop", "web", code=1)
    with closing(swarm.api.client(operator)) as client:
        for verb in ("stop", "start", "pull"):
            answer = await asyncio.to_thread(
                client.post, f"{client.base_url}/pyswarm/services/{foreign.id}/{verb}"
            )
            assert answer.status_code == 404
    assert swarm.store.view.services.find("other_web") == foreign


async def test_a_long_name_is_deployed(swarm: ComposeSwarm) -> None:

    key = "w" * 63
    swarm.write({"db": service(), key: service(depends_on=["db"])})
    await swarm.compose("up")
    assert await swarm.compose("ps", "--format", "{{.Service}}", key) == f"{key}\n"
    assert UP_TO_DATE in await swarm.compose("up")
