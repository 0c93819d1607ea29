"""On a simulated swarm: what ``compose drill --pull`` rehearses, and what ``compose update`` then deploys."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.notified_admin import notified_admin
from support.simulated.drills import DrillHosts, drill_hosts
from support.simulated.registry import Registry, simulated_registry
from support.simulated.world import World, simulated_swarm

from pyswarm.cli.deploy.project_data.capture import DeploymentBackup
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import GivenAuth, TaskState, User
from pyswarm.common.types.drill_order import CopyReport, DrillCause, DrillCopyState, DrillLevel, DrillReport
from pyswarm.common.types.image_checks import TagLookup
from pyswarm.common.types.usage import Usage
from pyswarm.common.types.volume import ImageMount
from pyswarm.manager.access.registries import ANONYMOUS
from pyswarm.manager.tasks.image_checks.loop import ImageCheckLoop
from pyswarm.manager.tasks.orchestrator import CanaryLoop
from pyswarm.manager.tasks.orchestrator.canary_verdict import Comparison
from pyswarm.manager.volume_data.drills import rehearsal
from pyswarm.manager.volume_data.drills.loop import DrillLoop

pytestmark = pytest.mark.slow

APP, DB, TOOL = "registry.test/shop:1", "registry.test/db:1", "registry.test/tool:1"
JOB = {"mode": "replicated-job"}
SERVICES: dict[str, Any] = {
    "db": {"image": DB, "volumes": ["data:/data"], "deploy": {"labels": {"pyswarm.drill.check": "count"}}},
    "migrate": {"image": APP, "depends_on": ["db"], "deploy": JOB},
    "web": {"image": APP, "depends_on": {"migrate": {"condition": "service_completed_successfully"}}},
}
FAILED = DrillReport(
    level=DrillLevel.RESTORED,
    cause=DrillCause.START,
    error="app_migrate: it exited with 1",
    services=(
        CopyReport(name="app_migrate", state=DrillCopyState.FAILED, error="it exited with 1", log="pw=hush"),
    ),
)


class Shop:
    """A deployed project with a backup, whose application has a newer image in the registry."""

    def __init__(self, world: World, hosts: DrillHosts, registry: Registry) -> None:
        self.world, self.hosts, self.registry = world, hosts, registry
        for tag in (DB, TOOL):
            registry.publish(tag, 1)
        self.old, self.new = registry.publish(APP, 1), ""
        world.later(0, self._complete_jobs)

    async def _complete_jobs(self) -> None:
        """Ends the placed tasks of jobs with success, as the simulated hosts run no jobs."""

        def complete(tx: Any) -> None:
            for task in [task for task in tx.view.tasks.values() if task.node_id and not task.status.state.ended]:
                if task.job_iteration is not None:
                    tx.update(
                        replace(task, status=replace(task.status, state=TaskState.COMPLETE, ended_at=tx.now))
                    )

        while True:
            await self.world.loop.sleep(2)
            await self.world.store.update(complete)

    def run(self, line: str, *, is_ok: bool = True) -> str:
        self.world.wait(1)
        outcome = self.world.pyswarm(*line.removeprefix("pyswarm ").split())
        assert outcome.is_ok == is_ok, outcome.output
        return outcome.output

    def deploy(self, **changes: Any) -> None:
        services = {key: {**SERVICES.get(key, {}), **changes.get(key, {})} for key in SERVICES | changes}
        self.world.write_project(services, {"data": {}})
        self.run("compose up")
        self.run("compose backup")
        self.new = self.registry.publish(APP, 2)

    def rehearse(self) -> str:
        """Returns the command with which a passed rehearsal ends."""
        advice, _, command = self.run("compose drill --pull").splitlines()[-1].partition(": ")
        assert advice == "To deploy exactly these images"
        return command

    def fail_with(self, *reports: DrillReport | None) -> Any:
        """Returns a context in which the hosts' next jobs end with these reports. None passes."""
        passed, left = self.hosts.run, list(reports)

        def run(host: str, order: Any) -> DrillReport:
            report = passed(host, order)
            return left.pop(0) or report

        return mock.patch.object(self.hosts, "run", run)

    def copies(self, position: int = -1) -> dict[str, Any]:
        return {copy.name: copy for copy in self.hosts.orders[position][1].services}

    def image(self, key: str) -> str:
        return self.world.store.view.services.find(f"app_{key}").spec.image

    def notice(self) -> Any:
        (notice,) = json.loads(self.run("status --format json"))["NewerImages"]
        return notice

    def start_loops(self) -> None:
        world = self.world
        world.later(0, ImageCheckLoop(world.store, world.loop, world._network).run)
        world.later(0, DrillLoop(world.store, world.loop, lambda: Usage(services={}, nodes={})).run)


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with (
        drill_hosts() as hosts,
        simulated_registry() as registry,
        simulated_swarm(tmp_path, 1, mock.Mock(), workers=2) as world,
    ):
        yield Shop(world, hosts, registry)


def test_the_copy_has_todays_settings_and_the_newer_digest_and_the_project_stays(shop: Shop) -> None:
    shop.deploy(once={"image": TOOL, "deploy": JOB})
    shop.run("service update -d --env-add MODE=today app_web")
    shop.world.wait(30)
    services = list(shop.world.store.view.services.values())
    assert re.search(r"app_migrate +would run to its end", shop.run("compose drill --pull --dry-run"))
    output = shop.run("compose drill --pull")
    assert f"A newer image for app_migrate, app_web:\n  old: {shop.old}\n  new: {shop.new}\n" in output
    assert f"The rehearsal of {APP} ({shop.old[-64:-52]} to {shop.new[-64:-52]}) passed. Restored 1 of 1" in output
    copies = shop.copies()
    assert [(copy.name, copy.is_job, copy.depends_on) for copy in copies.values()] == [
        ("app_db", False, ()),
        ("app_migrate", True, ("app_db",)),
        ("app_web", False, ("app_migrate",)),
    ]
    web = copies["app_web"].task.spec.container_spec
    assert (web.image, web.env) == (shop.new.replace(":1@", "@"), ("MODE=today",))
    assert copies["app_db"].task.spec.container_spec.image == shop.image("db")
    assert list(shop.world.store.view.services.values()) == services
    assert not shop.world.store.view.drills
    shop.run("compose up")
    assert shop.image("web") == shop.old


@pytest.mark.parametrize("schedule", ["0", "1h"])
def test_the_rehearsed_digest_is_deployed_although_the_tag_has_moved_and_a_rollback_undoes_it(
    shop: Shop, schedule: str
) -> None:
    shop.run(f"swarm update --volume-backup-every {schedule}")
    shop.deploy()
    command = shop.rehearse()
    assert shop.notice()["Command"] == command
    shop.registry.publish(APP, 3)
    shop.run("image outdated")
    assert (shop.notice()["Verdict"], shop.notice()["Command"]) == ("", "pyswarm compose -p app drill --pull")
    assert shop.run(command).endswith("Project app runs the rehearsed images\n")
    assert (shop.image("web"), shop.image("migrate")) == (shop.new, shop.new)
    _, second = map(json.loads, shop.run("compose history --format json").splitlines())
    assert (second["Status"], second["Changes"]) == ("healthy", "migrate (rehearsed image), web (rehearsed image)")
    assert shop.world.store.view.backups.find(second["Backup"]).is_for_deployment == (schedule != "0")
    assert "up to date" in shop.run("compose up")
    shop.run("compose rollback --data --force")
    assert shop.image("web") == shop.old


@pytest.mark.parametrize("change", ["service update -d --env-add A=b app_db", "compose stop web"])
@pytest.mark.parametrize("is_during_backup", [False, True])
def test_nothing_is_deployed_once_the_project_has_changed(shop: Shop, change: str, is_during_backup: bool) -> None:
    shop.deploy()
    command, take_all = shop.rehearse(), DeploymentBackup.take_all

    def change_meanwhile(backup: DeploymentBackup) -> tuple[str, ...]:
        shop.run(change)
        return take_all(backup)

    if not is_during_backup:
        shop.run(change)
    with mock.patch.object(DeploymentBackup, "take_all", change_meanwhile):
        assert "project app has changed since the rehearsal" in shop.run(command, is_ok=False)
    assert shop.image("web") == shop.old


def test_nothing_is_deployed_without_a_backup_or_for_another_update(shop: Shop) -> None:
    shop.deploy()
    assert "has no rehearsal" in shop.run("compose update 0123", is_ok=False)
    earlier = shop.rehearse()
    shop.registry.publish(APP, 3)
    command = shop.rehearse()
    assert "was not that of update" in shop.run(earlier, is_ok=False)
    (volume,) = shop.world.store.view.volumes.values()
    shop.world.run(shop.world.lose(shop.world.host(volume.node_id)))
    shop.world.wait(30)
    assert re.search(r"cannot be backed up first: .*its host is down.*--no-backup", shop.run(command, is_ok=False))
    assert shop.image("web") == shop.old


def test_an_update_waits_for_the_promotion_of_its_canaries(shop: Shop) -> None:
    labels = {"pyswarm.update.canary": "1", "pyswarm.update.promote-after": "1m"}
    shop.deploy(web={"deploy": {"replicas": 2, "labels": labels}})
    shop.world.later(0, CanaryLoop(shop.world.store, shop.world.loop, lambda _service: Comparison()).run)
    output = shop.run(shop.rehearse())
    assert output.endswith("Project app is up: promoted app_web\n"), output
    tasks = shop.world.store.view.tasks.by_service(shop.world.store.view.services.find("app_web").id)
    assert [task.spec.container_spec.image for task in tasks if task.is_serving] == [shop.new] * 2


def test_an_update_can_skip_its_backup(shop: Shop) -> None:
    shop.deploy()
    command, backups = shop.rehearse(), len(shop.world.store.view.backups)
    shop.run(f"{command} --no-backup")
    assert (shop.image("web"), len(shop.world.store.view.backups)) == (shop.new, backups)


@pytest.mark.parametrize(
    ("baseline", "words"),
    [
        (None, "With today's images, the copy passes."),
        (FAILED, "The copy also fails with today's images: app_migrate: it exited with 1."),
        (DrillReport(cause=DrillCause.NO_ROOM, error="full"), "could not be tried with today's images: full."),
    ],
)
def test_a_failed_copy_is_tried_with_todays_images_and_is_never_deployed(
    shop: Shop, baseline: DrillReport | None, words: str
) -> None:
    shop.deploy()
    command = shop.rehearse()
    with shop.fail_with(FAILED, baseline):
        output = shop.run("compose drill --pull", is_ok=False)
    assert "pw=hush" in output
    assert output.endswith(f"{words}\n")
    assert shop.copies()["app_migrate"].task.spec.container_spec.image == shop.old
    assert shop.notice()["Verdict"].endswith(words)
    assert "hush" not in shop.run("status --format json") + shop.run("operation ls")
    assert not shop.world.store.view.drills
    assert "has not passed its last rehearsal" in shop.run(command, is_ok=False)
    assert [op.spec.kind for op in shop.world.store.view.operations.values() if op.error] == ["rehearsal"]


def test_a_failure_counts_although_the_try_with_todays_images_is_cancelled(shop: Shop) -> None:
    shop.deploy()
    command = shop.rehearse()
    shop.hosts.duration_s = 20
    with shop.fail_with(FAILED, None):
        operation_id = shop.world.post("/pyswarm/projects/app/drill?pull=1", None)["OperationID"]
        shop.world.wait(30)
        assert shop.world.store.view.operations.find(operation_id).step.startswith("trying today's images")
        shop.run(f"operation cancel {operation_id}")
    assert "has not passed its last rehearsal" in shop.run(command, is_ok=False)


@pytest.mark.parametrize("auth", [GivenAuth(), GivenAuth(value="password", given_by="ann")])
def test_an_operators_update_keeps_the_credentials_only_for_the_rehearsed_image(
    shop: Shop, auth: GivenAuth
) -> None:
    shop.deploy()
    store = shop.world.store
    shop.world.run(store.update(lambda tx: tx.update(replace(tx.view.services.find("app_web"), pull_auth=auth))))
    with shop.world.as_user(User(name="bob", role="operator", stacks=("app",))):
        shop.run(shop.rehearse())
        assert (shop.image("web"), store.view.services.find("app_web").pull_auth) == (shop.new, auth)
        shop.run("compose rollback --data --force")
        assert (shop.image("web"), store.view.services.find("app_web").pull_auth) == (shop.old, auth)
        shop.run(f"service update -d --image {shop.registry.publish(APP, 3)} app_web")
        assert store.view.services.find("app_web").pull_auth.value == ANONYMOUS.value


@pytest.mark.parametrize(
    ("web", "store", "is_refused"),
    [
        ({}, {}, True),
        ({"depends_on": ["db"]}, {}, False),
        ({}, {"depends_on": ["web"]}, False),
        ({}, {"labels": {"pyswarm.drill.skip": "true"}}, False),
    ],
)
def test_a_changed_service_without_dependencies_needs_the_data_that_it_may_use(
    shop: Shop, web: dict[str, Any], store: dict[str, Any], is_refused: bool
) -> None:
    services = {"db": SERVICES["db"], "web": {"image": APP, **web}}
    shop.world.write_project(services, {"data": {}})
    shop.run("compose up")
    shop.run("compose backup")
    services["store"] = {"image": TOOL, "volumes": ["more:/data"], **store}
    shop.world.write_project(services, {"data": {}, "more": {}})
    shop.run("compose up")
    shop.registry.publish(APP, 2)
    output = shop.run("compose drill --pull", is_ok=not is_refused)
    assert ("cannot be rehearsed without app_store" in output) == is_refused


@pytest.mark.parametrize("key", ["web", "migrate", "db"])
def test_a_rehearsal_does_not_pass_without_a_changed_service_its_job_or_their_data(shop: Shop, key: str) -> None:
    shop.deploy(
        **{"migrate": {"image": TOOL}}
        | {key: {"image": APP if key == "web" else TOOL, "labels": {"pyswarm.drill.skip": "true"}}}
    )
    assert f"cannot be rehearsed without app_{key}, as it has the label" in shop.run(
        "compose drill --pull", is_ok=False
    )
    assert not shop.hosts.orders


def test_only_an_unchanged_copy_may_fail_for_lack_of_a_dependency(shop: Shop) -> None:
    mailer = {"image": TOOL, "labels": {"pyswarm.drill.skip": "true"}}
    shop.deploy(
        mailer=mailer, news={"image": APP, "depends_on": ["mailer"]}, old={"image": TOOL, "depends_on": ["mailer"]}
    )
    shop.rehearse()
    assert [name for name, copy in shop.copies().items() if copy.is_optional] == ["app_old"]


def test_a_job_that_its_update_would_run_is_rehearsed_and_a_scheduled_job_is_not(shop: Shop) -> None:
    nightly = {"labels": {"pyswarm.schedule": "0 0 29 2 *"}}
    shop.deploy(
        seed={"image": APP, "deploy": JOB}, clean={"image": APP, **nightly}, report={"image": TOOL, **nightly}
    )
    tool = shop.image("report")
    shop.registry.publish(TOOL, 2)
    shop.run(shop.rehearse())
    assert sorted(name for name, copy in shop.copies().items() if copy.is_job) == ["app_migrate", "app_seed"]
    assert (shop.image("clean"), shop.image("report")) == (shop.new, tool)
    assert "only scheduled jobs have newer images" in shop.run("compose drill --pull", is_ok=False)


def test_a_changed_copy_is_told_where_its_image_has_kept_data(shop: Shop) -> None:
    shop.deploy()
    (volume,) = shop.world.store.view.volumes.values()
    declared = replace(volume, declared_at=(ImageMount(service_name="app_db", target="/data"),))
    shop.world.run(shop.world.store.update(lambda tx: tx.update(declared)))
    shop.registry.publish(DB, 2)
    shop.rehearse()
    assert shop.copies()["app_db"].volume_paths == ("/data",)


def test_a_project_without_data_is_rehearsed_and_updated_too(shop: Shop) -> None:
    shop.world.write_project({"web": {"image": APP}}, {})
    shop.run("compose up")
    assert "nothing to rehearse" in shop.run("compose drill --pull")
    new = shop.registry.publish(APP, 2)
    shop.run(shop.rehearse())
    assert shop.image("web") == new


def test_a_stack_is_backed_up_rehearsed_and_updated_without_files(shop: Shop) -> None:
    migrate = {"image": APP, "deploy": {"restart_policy": {"condition": "on-failure"}}}
    file = shop.world.write_stack({"db": SERVICES["db"], "migrate": migrate, "web": {"image": APP}}, {"data": {}})
    shop.run(f"stack deploy -d -c {file} app")
    shop.world.wait(10)

    def complete(tx: Any) -> None:
        (task,) = tx.view.tasks.by_service(tx.view.services.find("app_migrate").id)
        tx.update(replace(task, status=replace(task.status, state=TaskState.COMPLETE, ended_at=tx.now)))

    shop.world.run(shop.world.store.update(complete))
    assert "make one with 'pyswarm stack backup app'" in shop.run("stack drill app", is_ok=False)
    shop.run("stack backup app")
    assert "The drill passed" in shop.run("stack drill app")
    assert shop.copies().keys() == {"app_db", "app_web"}
    assert "Bring it back: pyswarm stack restore app --replaced" in shop.run("stack restore --force app")

    new = shop.registry.publish(APP, 2)
    shop.run("image outdated")
    assert shop.notice()["Command"] == "pyswarm stack drill app --pull"
    command = shop.run("stack drill --pull app").splitlines()[-1].partition(": ")[2]
    assert shop.copies()["app_migrate"].is_job
    assert command == shop.notice()["Command"]
    assert "Stack app runs the rehearsed images" in shop.run(command)
    assert shop.image("web") == shop.image("migrate") == new
    assert "is up to date" in shop.run(f"stack diff --exit-code -c {file} app")

    assert "app_migrate: it is meant to end" in shop.run("stack rollback app")
    tasks = {task.id for task in shop.world.store.view.tasks.values() if task.service_name == "app_migrate"}
    shop.run("stack restore --force app")
    shop.run(f"stack deploy -d --resolve-image=changed -c {file} app")
    shop.run("stack drill --pull app")
    assert shop.copies()["app_migrate"].is_job
    assert {
        task.id for task in shop.world.store.view.tasks.values() if task.service_name == "app_migrate"
    } <= tasks


def test_a_scheduled_stack_rehearses_no_image_without_the_grant_of_its_secret(shop: Shop, tmp_path: Path) -> None:
    (tmp_path / "key").write_text("hidden")
    shop.run("secret create key key")
    labels = {"pyswarm.drill.every": "1h", "pyswarm.drill.pull": "true"}
    file = shop.world.write_stack({"db": SERVICES["db"], "web": {"image": APP, "labels": labels}}, {"data": {}})
    shop.run(f"stack deploy -d -c {file} app")
    shop.run("service update -d --secret-add key app_web")
    shop.world.wait(60)
    shop.run("stack backup app")
    shop.registry.publish(APP, 2)
    shop.run("image outdated")
    ann, grant = User(name="ann", role="operator", stacks=("app",)), "'pyswarm user update ann --secret key'"
    with shop.world.as_user(ann):
        assert grant in shop.run("stack drill --pull app", is_ok=False)
    shop.start_loops()
    shop.world.wait(400)
    assert (len(shop.hosts.orders), shop.copies()["app_web"].task.spec.container_spec.image) == (1, shop.old)
    assert grant in shop.world.store.view.rehearsals.find("app").result.report.error
    with shop.world.as_user(replace(ann, secrets=("key",))):
        assert "To deploy exactly these images" in shop.run("stack drill --pull app")


def test_no_rehearsal_runs_with_an_unchecked_tag(shop: Shop) -> None:
    shop.deploy()
    assert "has no services" in shop.run("compose -p absent drill --pull", is_ok=False)
    shop.registry.refusal = TagLookup(error="denied")
    assert "denied. Nothing was rehearsed" in shop.run("compose drill --pull", is_ok=False)


def test_a_user_of_another_stack_gets_no_rehearsal(shop: Shop) -> None:
    shop.deploy()
    shop.rehearse()
    # Without the lock's refusal, the command goes on to read the rehearsal.
    with (
        shop.world.as_user(User(name="bob", role="operator", stacks=("blog",))),
        mock.patch("pyswarm.manager.control.projects.locks.require_project"),
    ):
        assert "has no rehearsal" in shop.run("compose update 0123", is_ok=False)


def test_only_a_labelled_project_is_rehearsed_once_after_each_scheduled_drill(shop: Shop) -> None:
    shop.deploy()
    shop.start_loops()
    shop.run("image outdated")
    shop.run("swarm update --drill-every 7d")
    shop.world.wait(200)
    assert len(shop.hosts.orders) == 1
    shop.run("service update -d --label-add pyswarm.drill.pull=true app_db")
    shop.world.wait(300)
    assert len(shop.hosts.orders) == 2
    assert shop.image("web") == shop.old
    shop.run(shop.notice()["Command"])
    assert shop.image("web") == shop.new
    shop.run("compose down")
    shop.world.wait(100)
    assert not shop.world.store.view.rehearsals


def test_a_scheduled_rehearsal_that_cannot_run_is_tried_once_and_leaves_a_pass(shop: Shop) -> None:
    shop.deploy(web={"labels": {"pyswarm.drill.pull": "true", "pyswarm.drill.every": "7d"}})
    command = shop.rehearse()
    with mock.patch.object(rehearsal, "plan_rehearsal", side_effect=FailedPrecondition("needs --all")) as plan:
        shop.start_loops()
        shop.world.wait(320)
    assert plan.call_count == 1
    shop.run(command)
    assert shop.image("web") == shop.new


def test_a_rehearsal_does_not_put_off_the_scheduled_drill(shop: Shop) -> None:
    shop.deploy()
    shop.rehearse()
    shop.start_loops()
    shop.run("swarm update --drill-every 7d")
    shop.world.wait(100)
    assert shop.world.store.view.drills.find("app").last.outcome == "passed"


def test_the_summary_has_the_verdict_of_a_scheduled_rehearsal_which_leaves_the_drills_result(
    tmp_path: Path,
) -> None:
    with drill_hosts() as hosts, simulated_registry() as registry, notified_admin(tmp_path) as admin:
        admin.world._agents._application = mock.Mock()
        shop = Shop(admin.world, hosts, registry)
        shop.deploy(web={"labels": {"pyswarm.drill.pull": "true", "pyswarm.drill.every": "7d"}})
        shop.run("image outdated")
        hosts.duration_s = 20
        shop.start_loops()
        with shop.fail_with(None, FAILED, None):
            messages = admin.received(260)
            admin.world.loop.start_s += 86_400
            messages += admin.received(130)
        texts = [
            sent["Text"] for message in messages for sent in message["Notifications"] if sent["Event"] == "notice"
        ]
        assert texts[-1].endswith("failed: app_migrate: it exited with 1. With today's images, the copy passes.")
        assert "hush" not in json.dumps(messages)
        drills = admin.world.store.view.drills.find("app")
        assert (drills.last.outcome, drills.shortfalls) == ("passed", 0)


def test_a_sidecar_is_rehearsed_in_the_network_namespace_of_its_owner(shop: Shop) -> None:
    joins = {"network_mode": "service:tunnel"}
    shop.deploy(tunnel={"image": TOOL}, behind={"image": APP, **joins}, beside={"image": TOOL, **joins})
    shop.rehearse()
    copies = shop.copies()
    assert list(copies).index("app_tunnel") < list(copies).index("app_behind")
    sidecars = (copies["app_behind"], copies["app_beside"])
    assert [(copy.owner, copy.depends_on, copy.is_optional) for copy in sidecars] == [
        ("app_tunnel", (), False),
        ("app_tunnel", (), True),
    ]


def test_a_sidecar_is_not_rehearsed_without_its_owner(shop: Shop) -> None:
    tunnel = {"image": TOOL, "labels": {"pyswarm.drill.skip": "true"}}
    shop.deploy(tunnel=tunnel, behind={"image": APP, "network_mode": "service:tunnel"})
    assert "namespace of app_tunnel, which is left out because" in shop.run("compose drill --pull", is_ok=False)
