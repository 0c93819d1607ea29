"""``compose history`` and ``rollback``, with the real client, gateway and manager."""

import asyncio
import json
import subprocess
from collections.abc import AsyncIterator
from contextlib import ExitStack, closing
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from lab import api
from msgspec.structs import replace
from support.compose_swarm import ComposeSwarm, compose_swarm
from support.programs import run

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.history import lock
from pyswarm.cli.deploy.history.record import Recorder
from pyswarm.common.docker.secrets_configs import file_uses
from pyswarm.common.domains.labels import protection_of
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.manager.consensus.state.references import file_content
from pyswarm.manager.control.projects import locks
from pyswarm.manager.tasks.deployments import loop

pytestmark = pytest.mark.slow

LOCK = "/pyswarm/projects/app/lock"
FILES = {"secrets": {"key": {"file": "key"}}, "configs": {"conf": {"file": "conf"}}}
VOLUMES = {"volumes": {"old": {}, "new": {}}}


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    monkeypatch.setattr("pyswarm.cli.deploy.waiting.watch._last_log_lines", lambda *_: ())
    async with compose_swarm(tmp_path, monkeypatch) as made:
        yield made
        made.store.validate()


def service(image: str = "web:1", **keys: Any) -> dict[str, Any]:
    deploy = {"update_config": {"monitor": "10ms"}, "restart_policy": {"delay": "10ms"}, **keys.pop("deploy", {})}
    return {"image": image, "pull_policy": "never", "deploy": deploy, **keys}


def job(image: str = "once", **keys: Any) -> dict[str, Any]:
    deploy = {"mode": "replicated-job", "restart_policy": {"condition": "on-failure", "delay": "10ms"}}
    return {"image": image, "pull_policy": "never", "deploy": deploy, **keys}


async def up(swarm: ComposeSwarm, services: dict[str, Any], *options: str, code: int = 0, **top: Any) -> str:
    swarm.write(services, **top)
    return await swarm.compose("up", *options, code=code)


async def call(swarm: ComposeSwarm, method: str, path: str, body: Any = None) -> tuple[int, Any]:
    return await asyncio.to_thread(api.request, str(swarm.api.rig.socket), method, path, body)


async def history(swarm: ComposeSwarm) -> list[Any]:
    said = await swarm.compose("-p", "app", "history", "--format", "json")
    return [json.loads(line) for line in said.splitlines() if line.startswith("{")]


async def states(swarm: ComposeSwarm) -> dict[int, str]:
    return {row["Number"]: row["Status"] for row in await history(swarm)}


async def roll_back(swarm: ComposeSwarm, *options: str, code: int = 0) -> str:
    return await swarm.compose("-p", "app", "rollback", *options, code=code)


def contents(swarm: ComposeSwarm) -> set[bytes]:
    uses = file_uses(swarm.service("web").spec.task_template.container_spec)
    return {found.spec.data for use in uses if (found := file_content(swarm.store.view, use.kind, use.id))}


async def up_with_files(swarm: ComposeSwarm, release: str) -> None:
    for name in ("key", "conf", "page"):
        (swarm.directory / name).write_text(f"{name} {release}")
    await up(swarm, {"web": service(secrets=["key"], configs=["conf"], volumes=["./page:/page:ro"])}, **FILES)


async def test_only_deployments_that_change_something_are_listed(swarm: ComposeSwarm) -> None:
    git = ["git", "-c", "user.name=ann", "-c", "user.email=ann@example.org"]
    swarm.write({"web": service()})
    for words in (["init", "-q"], ["add", "."], ["commit", "-qm", "First"]):
        await asyncio.to_thread(subprocess.run, [*git, *words], check=True)
    await swarm.compose("up")
    index = swarm.store.view.index
    await swarm.compose("up")
    assert swarm.store.view.index == index
    await swarm.compose("up", "--force-recreate")
    await up(swarm, {"web": service("web:2", environment={"PASSWORD": "hidden"})})
    first, second = await history(swarm)
    assert (first["Changes"], second["Changes"]) == ("+web", "web (image, env)")
    assert (len(first["Commit"]), second["Commit"]) == (40, f"{first['Commit']}-dirty")
    assert await states(swarm) == {1: "healthy", 2: "healthy"}


async def test_the_last_healthy_deployment_outlasts_any_number_of_failed_ones(swarm: ComposeSwarm) -> None:
    await up(swarm, {"web": service()})
    for number in range(6):
        said = await up(swarm, {"web": service("crash", environment={"TRY": number})}, code=1)
    assert "To return to deployment 1: pyswarm compose -p app rollback\n" in said
    assert await states(swarm) == {1: "healthy"} | dict.fromkeys(range(3, 8), "failed")
    assert "~ Image: crash" in await roll_back(swarm)
    assert swarm.service("web").spec.image.startswith("web:1")
    assert (await history(swarm))[-1]["Changes"] == "rollback to 1"
    assert "has no deployment 2" in await roll_back(swarm, "2", code=1)


async def test_the_managers_see_a_detached_deployment_become_healthy(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(loop, "INTERVAL_S", 0.02)
    monkeypatch.setattr(loop, "LEADER_STABLE_S", 0.0)
    await up(swarm, {"web": service("web:0")}, "-d")
    await up(swarm, {"web": service()}, "-d")
    assert "no earlier deployment of app was healthy" in await roll_back(swarm, code=1)
    swarm.api.cluster.owner.spawn(loop.DeploymentLoop(swarm.store, SystemClock()).run(), "deployments")
    async with asyncio.timeout(20):
        while await states(swarm) != {1: "replaced", 2: "healthy"}:
            pass


async def test_no_job_runs_again_but_the_next_up_runs_it(swarm: ComposeSwarm) -> None:
    def release(number: int, image: str = "once") -> dict[str, Any]:
        after = {"migrate": {"condition": "service_completed_successfully"}}
        return {
            "migrate": job(image, environment={"TO": number}),
            "web": service(f"web:{number}", depends_on=after),
        }

    def runs() -> set[str]:
        return {task.id for task in swarm.store.view.tasks.by_service(swarm.service("migrate").id)}

    await up(swarm, release(1))
    await up(swarm, release(2))
    before = runs()
    output = await roll_back(swarm)
    assert "what the job app_migrate has done stays (deployment 2)" in output
    assert "app_migrate: not run" in output
    assert runs() <= before
    assert "is up to date" in await up(swarm, release(1))
    assert runs() <= before
    await swarm.compose("up", "--force-recreate")
    assert runs() - before

    await up(swarm, release(3, "crash"), code=1)
    await roll_back(swarm)
    assert not any(task.is_wanted for task in swarm.store.view.tasks.by_service(swarm.service("migrate").id))
    assert swarm.service("web").spec.image.startswith("web:1")


async def test_files_go_back_and_a_rotated_secret_stays(swarm: ComposeSwarm) -> None:
    await up_with_files(swarm, "1")
    await up_with_files(swarm, "2")
    assert "secret app_key was rotated" in await roll_back(swarm)
    assert contents(swarm) == {b"key 2", b"conf 1", b"page 1"}
    await up_with_files(swarm, "2")
    assert contents(swarm) == {b"key 2", b"conf 2", b"page 2"}


async def test_with_the_data_a_secret_gets_the_content_that_it_had_at_the_backup(swarm: ComposeSwarm) -> None:
    await up_with_files(swarm, "1")
    (swarm.directory / "key").write_text("rotated")
    await swarm.pyswarm("secret", "update", "-d", "app_key", "key")
    await swarm.pyswarm("service", "update", "-d", "--force", "app_web")
    await up_with_files(swarm, "2")
    status, _ = await call(swarm, "POST", "/pyswarm/projects/app/rollback?number=1&data=1")
    assert (status, contents(swarm)) == (200, {b"rotated", b"conf 1", b"page 1"})


async def test_down_keeps_the_history_with_its_files_unless_it_removes_the_volumes(swarm: ComposeSwarm) -> None:
    for release in range(7):
        await up_with_files(swarm, str(release))
    assert len(swarm.store.view.deployment_files) == 5 * 3
    await swarm.compose("down")
    await roll_back(swarm, "4")
    assert contents(swarm) == {b"key 3", b"conf 3", b"page 3"}
    await swarm.compose("down", "-v", code=1)  # these nodes list no volumes
    assert (await history(swarm), len(swarm.store.view.deployment_files)) == ([], 0)


async def test_added_services_go_and_removed_ones_return_with_their_ports(swarm: ComposeSwarm) -> None:
    await up(swarm, {"web": service(ports=["8080:80"]), "agent": service()})
    later = {"front": service(ports=["8080:80"]), "cache": service(), "agent": service(deploy={"mode": "global"})}
    await up(swarm, later, "--remove-orphans")
    assert "- service app_cache\n- service app_front\n" in await roll_back(swarm, "--dry-run")
    said = await roll_back(swarm)
    assert (
        said.index("Removing service app_front")
        < said.index("app_web: 1/1")
        < said.index("Removing service app_cache")
    )
    modes = {each.spec.name: each.spec.mode.kind for each in swarm.store.view.services.values()}
    assert modes == {"app_web": "replicated", "app_agent": "replicated"}
    assert (await states(swarm))[3] == "healthy"


async def test_a_domain_returns_to_its_former_service_with_its_protection(swarm: ComposeSwarm) -> None:
    domain = {"pyswarm.domain": "app.test", "pyswarm.domain.port": "80"}
    allowed = {"pyswarm.domain.allow": "10.1.0.0/16"}
    await up(swarm, {"web": service(labels=domain), "api": service()})
    await up(swarm, {"web": service(), "api": service(labels=domain | allowed)})
    await roll_back(swarm, "1")
    assert swarm.service("web").endpoint.domain_options.allow == ("10.1.0.0/16",)


async def test_mounts_of_data_and_protection_stay(swarm: ComposeSwarm) -> None:
    domain = {"pyswarm.domain": "app.test", "pyswarm.domain.port": "80"}
    labels = {**domain, "pyswarm.domain.allow": "10.0.0.0/8"}
    await up(swarm, {"web": service(volumes=["old:/data"], labels=labels)}, **VOLUMES)
    labels = {**domain, "pyswarm.domain.allow": "10.1.0.0/16", "pyswarm.ports.allow": "10.2.0.0/16"}
    await up(swarm, {"web": service("web:2", volumes=["new:/data"], labels=labels)}, **VOLUMES)
    assert "app_web keeps app_new at /data, where it had app_old" in await roll_back(swarm)
    spec = swarm.service("web").spec
    assert [mount.source for mount in spec.task_template.container_spec.mounts] == ["app_new"]
    assert (spec.image[:5], protection_of(spec)) == ("web:1", {"pyswarm.domain.allow": "10.1.0.0/16"})
    assert swarm.service("web").endpoint.ports_allow == ("10.2.0.0/16",)


async def test_a_project_that_is_older_than_its_history_can_be_rolled_back(swarm: ComposeSwarm) -> None:
    await up(swarm, {"web": service()})
    await call(swarm, "DELETE", "/pyswarm/projects/app/deployments")
    assert "has no history" in await roll_back(swarm, code=1)
    await up(swarm, {"web": service("web:2")})
    await roll_back(swarm, "1")
    assert swarm.service("web").spec.image.startswith("web:1")


async def test_an_interrupted_rollback_is_repeated_and_not_undone(swarm: ComposeSwarm) -> None:
    for image in ("web:1", "web:2"):
        await up(swarm, {"web": service(image)})
    await call(swarm, "POST", "/pyswarm/projects/app/deployments?token=t", {"Note": {"RollbackTo": 1}})
    assert (await states(swarm))[3] == "interrupted"
    assert "back at deployment 1" in await roll_back(swarm)
    assert "was interrupted before it was recorded" in await roll_back(swarm, "3", code=1)


async def test_a_second_up_waits_until_the_lock_of_a_killed_client_ends(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(locks, "_TIMEOUT", timedelta(seconds=3))
    await call(swarm, "POST", f"{LOCK}?token=t&command=compose+up&client=laptop&store=1")
    (held,) = swarm.store.view.project_locks.values()
    assert "Waiting for 'compose up' of root on laptop\n" in await up(swarm, {"web": service()})
    assert swarm.service("web").created_at >= held.expires_at
    assert not swarm.store.view.project_locks


async def test_a_client_that_has_lost_its_lock_is_refused(swarm: ComposeSwarm) -> None:
    await call(swarm, "POST", f"{LOCK}?token=other&command=compose+down")
    status, answer = await call(swarm, "POST", "/pyswarm/projects/app/deployments?token=t", {})
    assert (status, "has locked the project app" in answer["message"]) == (400, True)


async def test_a_lock_from_a_clock_that_was_ahead_holds_nobody_up(swarm: ComposeSwarm) -> None:
    await call(swarm, "POST", f"{LOCK}?token=t&store=1")
    (held,) = swarm.store.view.project_locks.values()
    ahead = replace(held, id="other", expires_at=held.expires_at + timedelta(days=1))
    await swarm.store.update(lambda tx: tx.create(ahead))
    assert await call(swarm, "POST", "/pyswarm/projects/other/lock?token=u") == (200, {"Holder": ""})


async def test_present_roles_rights_and_stacks_apply(swarm: ComposeSwarm, tmp_path: Path) -> None:
    async def as_user(certificates: Path, *argv: str) -> tuple[int, str]:
        env = {"DOCKER_HOST": f"tcp://127.0.0.1:{swarm.api.port}", "DOCKER_TLS_VERIFY": "1", "HOME": str(tmp_path)}
        code, out, errors = await run(
            "pyswarm", "compose", "-p", "app", *argv, DOCKER_CERT_PATH=str(certificates), **env
        )
        return code, out + errors

    await swarm.pyswarm("swarm", "update", "--allow", "cap-add")
    await up(swarm, {"web": service(cap_add=["SYS_ADMIN"])})
    await up(swarm, {"web": service("web:2")})
    viewer = await swarm.api.new_user("vic", "viewer")
    stranger = await swarm.api.new_user("sam", "operator", "--stack", "other")
    operator = await swarm.api.new_user("ann", "operator", "--stack", "app")
    assert "healthy" in (await as_user(viewer, "history"))[1]
    assert "healthy" not in (await as_user(stranger, "history"))[1]
    for user, reason in ((viewer, "role"), (stranger, "is limited to the stack other"), (operator, "may not use")):
        code, said = await as_user(user, "rollback")
        assert (code, reason in said) == (1, True), said
    assert await states(swarm) == {1: "healthy", 2: "healthy"}


async def test_a_deployment_begins_with_its_lock_although_the_leader_has_lost_it(
    swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lock, "RENEWAL_INTERVAL_S", 3600.0)
    with ExitStack() as stack:
        client = stack.enter_context(closing(Client(swarm.api.rig.host)))
        locking = lock.project_lock(client, "app", "compose up", may_change_nothing=True)
        held = await asyncio.to_thread(stack.enter_context, locking)
        # An election has the same effect on a lock that is only in the leader's memory.
        await call(swarm, "DELETE", f"{LOCK}?token={held.token}")
        await asyncio.to_thread(Recorder(client, held).begin, {})
        stored_tokens = [each.token for each in swarm.store.view.project_locks.values()]
        await asyncio.to_thread(stack.close)
    assert stored_tokens == [held.token]


async def test_a_lock_lasts_while_its_command_runs(swarm: ComposeSwarm, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lock, "RENEWAL_INTERVAL_S", 0.01)
    with ExitStack() as stack:
        client = stack.enter_context(closing(Client(swarm.api.rig.host)))
        held = lock.project_lock(client, "app", "compose up", may_change_nothing=True)
        await asyncio.to_thread(stack.enter_context, held)
        ends = set[datetime]()
        async with asyncio.timeout(20):
            while len(ends) < 2:
                assert "'compose up' of root" in (await call(swarm, "POST", f"{LOCK}?token=other"))[1]["Holder"]
                ends.update(each.expires_at for each in swarm.store.view.project_locks.values())
        await asyncio.to_thread(stack.close)
    assert await call(swarm, "POST", f"{LOCK}?token=other") == (200, {"Holder": ""})


async def test_a_rollback_undoes_an_exchange_of_ports_and_domains(swarm: ComposeSwarm) -> None:
    def claiming(number: int) -> dict[str, Any]:
        labels = {"pyswarm.domain": f"{number}.test", "pyswarm.domain.port": "80"}
        return service(ports=[f"{number}:80"], labels=labels)

    def claims_of(name: str) -> tuple[int, str]:
        endpoint = swarm.service(name).endpoint
        return endpoint.ports[0].published_port, endpoint.domains[0].name

    await up(swarm, {"blue": claiming(8081), "green": claiming(8082)})
    await up(swarm, {"blue": claiming(8082), "green": claiming(8081)})
    assert (claims_of("blue"), claims_of("green")) == ((8082, "8082.test"), (8081, "8081.test"))
    await roll_back(swarm)
    assert (claims_of("blue"), claims_of("green")) == ((8081, "8081.test"), (8082, "8082.test"))
