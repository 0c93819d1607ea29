"""Which tags are checked with which credentials, what follows from the answers, and when checks are due."""

from datetime import UTC, datetime, timedelta
from itertools import pairwise
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from pyswarm.common.docker.labels import (
    DRILL_PULL_LABEL,
    IMAGE_CHECK_LABEL,
    IMAGE_LABEL,
    ONE_OFF_LABEL,
    STACK_LABEL,
)
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import (
    Cluster,
    ClusterSpec,
    ContainerSpec,
    GivenAuth,
    RegistryAuth,
    Service,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    User,
)
from pyswarm.common.types.cluster import ClusterExtras
from pyswarm.common.types.drill import DrillPlan, DrillResult, ImageChange, Rehearsal
from pyswarm.common.types.drill_order import CopyReport, DrillCopyState, DrillReport
from pyswarm.common.types.image_checks import TagLookup, TagRecord
from pyswarm.common.types.notify import ImageSummary, Notification, Notifications, NotifyTarget
from pyswarm.common.types.registry import RegistryLogin
from pyswarm.common.types.status import Severity
from pyswarm.common.types.user import Access
from pyswarm.gateway.docker_json.specs import cluster_spec
from pyswarm.gateway.docker_json.views import swarm_spec
from pyswarm.manager.access.registries import ANONYMOUS, with_login
from pyswarm.manager.consensus.state import Stored, Transaction, entry
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.control.validate.specs import check_cluster
from pyswarm.manager.monitoring.notify.image_summary import with_summary
from pyswarm.manager.monitoring.status.failing_checks import failing_checks
from pyswarm.manager.tasks.image_checks import schedule
from pyswarm.manager.tasks.image_checks.tags import TagUse, left_out_tags, newer_images, record_lookup, tag_uses

GOLDEN = Path(__file__).parents[3] / "golden" / "state"
START = datetime(2026, 1, 1, tzinfo=UTC)
HOUR, DAY = timedelta(hours=1), timedelta(days=1)
A, B, C = (f"sha256:{digit * 64}" for digit in "abc")
DAILY = ClusterSpec(pyswarm=ClusterExtras(image_check_every_s=86_400))
LIMITED = TagLookup(error="toomanyrequests", is_rate_limited=True)
NOTICE = Notification(event="notice", id="images/shop", severity=Severity.WARNING, time=START, title="news")
SUMMARY = ImageSummary(START, ("k",))
PLAN = DrillPlan(images=(ImageChange("job", f"web:1@{A}", f"web:1@{B}"),), jobs=("job",))
RESULT = DrillResult(START, PLAN, DrillReport(services=(CopyReport("job", DrillCopyState.COMPLETED),)))
OBJECTS = {
    "rehearsal": Rehearsal(id="shop", result=RESULT, baseline=DrillReport(), project_key="k", is_scheduled=True),
    "tag_record": TagRecord(
        id="t", tag="web:1", digest=B, found_at=START, superseded=(A,), checked_at=START, error="why",
        is_unanswered=True, rate_limits=2,
    ),
    "cluster_image_checks": Cluster(id="c", spec=DAILY),
    "cluster_image_summary": Cluster(id="c", notifications=Notifications(image_summary=SUMMARY)),
    "cluster_notice": Cluster(id="c", notifications=Notifications((NotifyTarget("ops"),)).with_queued([NOTICE])),
}  # fmt: skip


def service(name: str, image: str, labels: dict[str, str] | None = None, auth: str = "") -> Service:
    template = TaskSpec(container_spec=ContainerSpec(image=image))
    spec = ServiceSpec(name=name, labels=labels or {}, task_template=template)
    return Service(id=name, spec=spec, pull_auth=GivenAuth(value=auth))


class Swarm:
    """A state with daily checks and one notification target, and a clock."""

    def __init__(self, *services: Service) -> None:
        self.view, self.now = LiveView(), START
        self.put(Cluster(id="c", spec=DAILY, notifications=Notifications((NotifyTarget("ops"),))), *services)

    def put(self, *objects: Stored) -> None:
        for obj in objects:
            self.view.tables[entry.kind_of(obj)].put(obj)

    def change(self, **fields: object) -> None:
        self.put(replace(self.view.cluster, **fields))

    def uses(self) -> list[TagUse]:
        return tag_uses(self.view, self.view.services.values())

    def answer(self, lookup: TagLookup | str, *uses: TagUse) -> None:
        for use in uses or self.uses():
            tx = Transaction(self.view, self.now)
            record_lookup(tx, use, TagLookup(digest=lookup) if isinstance(lookup, str) else lookup)
            self.put(tx.view.tag_records.find(use.id))

    def outdated(self) -> dict[str, str]:
        return {
            image.service: image.newer_digest for image in newer_images(self.view, self.view.services.values())
        }

    def run(self, duration: timedelta, lookup: TagLookup | str) -> list[datetime]:
        """Checks what is due for that long, and returns the times of the requests."""
        end, times = self.now + duration, []
        while self.now < end:
            turn = schedule.next_check(self.view, self.now)
            self.now = turn[0] if turn is not None else self.now + HOUR
            if turn is not None and self.now < end:
                self.answer(lookup, turn[1])
                times.append(self.now)
        return times

    def summary(self) -> list[str]:
        """Returns the titles of the summary that is due, and stores that it was sent."""
        if (changed := with_summary(self.view, self.now)) is None:
            return []
        self.change(notifications=replace(changed, queue=()))
        return [queued.notification.title for queued in changed.queue]


@pytest.mark.parametrize(("name", "obj"), OBJECTS.items())
def test_the_encoding_has_not_changed(name: str, obj: Stored) -> None:
    stored = bytes.fromhex((GOLDEN / f"{name}_v9.hex").read_text())
    assert entry.decode_object(entry.kind_of(obj), msgspec.Raw(stored)) == obj


def test_a_swarm_keeps_its_interval_and_checks_nothing_without_one() -> None:
    assert cluster_spec({}, ClusterSpec()) == ClusterSpec()
    assert cluster_spec({}, DAILY) == cluster_spec(swarm_spec(DAILY), ClusterSpec()) == DAILY
    assert cluster_spec({"Pyswarm": {"ImageCheckEvery": 0}}, DAILY) == ClusterSpec()
    with pytest.raises(InvalidArgument, match="interval of image checks"):
        check_cluster(ClusterSpec(pyswarm=ClusterExtras(image_check_every_s=5)))
    swarm = Swarm(service("web", f"web:1@{A}"))
    swarm.change(spec=ClusterSpec())
    assert not swarm.run(2 * DAY, B)


@pytest.mark.parametrize(
    ("image", "labels", "tags"),
    [
        (f"docker.io/library/web:1@{A}", {}, ["web:1"]),
        (f"web:2@{A}", {IMAGE_LABEL: f"web:1@{B}"}, ["web:2"]),
        ("built:latest", {}, []),
        (f"registry.test:5000/web@{A}", {}, []),
        (f"web:1@{A}", {IMAGE_LABEL: f"web:1@{A}"}, []),
        (f"web:1@{A}", {IMAGE_CHECK_LABEL: "false"}, []),
        (f"web:1@{A}", {ONE_OFF_LABEL: "web"}, []),
    ],
)
def test_only_a_tag_that_the_swarm_has_pinned_is_checked(
    image: str, labels: dict[str, str], tags: list[str]
) -> None:
    assert [use.tag for use in Swarm(service("web", image, labels)).uses()] == tags


def test_an_answer_reaches_only_the_services_with_its_credentials() -> None:
    image = f"registry.test/web:1@{A}"
    auths = {"plain": "", "other": "", "own": "own-password", "limited": ANONYMOUS.value}
    swarm = Swarm(*(service(name, image, auth=auth) for name, auth in auths.items()))
    assert len(swarm.uses()) == 2
    swarm.change(registries=(RegistryLogin(registry="registry.test", auth=RegistryAuth("swarm-password")),))
    by_auth = {use.auth.value: use for use in swarm.uses()}
    users = {auth: [each.id for each in use.services] for auth, use in by_auth.items()}
    assert users == {"swarm-password": ["plain", "other"], "own-password": ["own"], "": ["limited"]}
    swarm.answer(B, by_auth["swarm-password"])
    swarm.change(registries=(RegistryLogin(registry="registry.test", auth=RegistryAuth("next-password")),))
    assert swarm.outdated() == {"plain": B, "other": B}


def test_a_service_that_is_ahead_of_the_last_check_is_not_outdated_but_its_rollback_is() -> None:
    swarm = Swarm(service("web", f"web:1@{A}"))
    swarm.answer(B)
    swarm.put(service("web", f"web:1@{C}"))
    assert not swarm.outdated()
    swarm.answer(C)
    for earlier in (A, B):
        swarm.put(service("web", f"web:1@{earlier}"))
        assert swarm.outdated() == {"web": C}
    swarm.answer(B)
    assert not swarm.outdated()


def test_a_newer_image_keeps_its_date_through_further_checks_and_failures() -> None:
    swarm = Swarm(service("web", f"web:1@{A}"))
    for answer in (B, B, TagLookup(error="denied"), "sha256:; rm", B):
        swarm.answer(answer)
        swarm.now += DAY
        (image,) = newer_images(swarm.view, swarm.view.services.values())
        assert (image.newer_digest, image.since) == (B, START)


def test_checks_take_at_most_a_quarter_of_docker_hubs_quota() -> None:
    swarm = Swarm(*(service(f"s{n}", f"web:{n % 60}@{A}") for n in range(120)))
    times = swarm.run(DAY - HOUR, A)
    assert len(times) == 60
    assert max(sum(first <= time <= first + 6 * HOUR for time in times) for first in times) <= 100 / 4


def test_the_pause_after_a_rate_limit_doubles_and_spares_other_registries() -> None:
    swarm = Swarm(*(service(f"s{n}", f"registry.test/web:{n}@{A}") for n in range(3)))
    times = swarm.run(4 * DAY, LIMITED)
    assert [(later - time) / HOUR for time, later in pairwise(times)] == [1, 2, 4, 8, 16, 24, 24]
    swarm.now = times[-1]
    swarm.put(service("other", f"other.test/web:1@{A}"))
    assert swarm.run(HOUR, A) == [times[-1]]


@pytest.mark.parametrize(
    ("lookup", "hours"), [(TagLookup(error="denied"), 24), (TagLookup(error="silent", is_unanswered=True), 1)]
)
def test_only_a_failure_without_an_answer_is_tried_again_early(lookup: TagLookup, hours: int) -> None:
    first, second, *_ = Swarm(service("web", f"web:1@{A}")).run(2 * DAY, lookup)
    assert second - first == hours * HOUR


def test_a_project_with_scheduled_rehearsals_is_checked_daily_while_the_swarms_checks_are_off() -> None:
    shop = {STACK_LABEL: "shop", DRILL_PULL_LABEL: "true"}
    swarm = Swarm(service("shop", f"shop:1@{A}", shop), service("blog", f"blog:1@{A}", {STACK_LABEL: "blog"}))
    swarm.change(spec=ClusterSpec())
    assert swarm.run(2 * DAY, B) == [START, START + DAY]
    swarm.answer(B)
    assert swarm.summary() == ["A newer image for project shop: shop:1"]


def test_the_record_of_a_tag_without_services_goes_after_a_day() -> None:
    swarm = Swarm(service("web", f"web:1@{A}"), service("db", f"db:1@{A}"))
    swarm.answer(A)
    swarm.view.services.remove("db")
    assert not schedule.forgotten_records(swarm.view, START + HOUR)
    assert [record.tag for record in schedule.forgotten_records(swarm.view, START + 2 * DAY)] == ["db:1"]


def test_there_is_at_most_one_summary_a_day_and_only_with_news() -> None:
    swarm = Swarm(*(service(name, f"{name}:1@{A}", {STACK_LABEL: name}) for name in ("blog", "shop")))
    blog, shop = swarm.uses()
    swarm.answer(B, blog)
    assert not swarm.summary(), "a tag is still due"
    swarm.answer(B, shop)
    assert swarm.summary() == ["A newer image for project blog: blog:1", "A newer image for project shop: shop:1"]
    swarm.now += 23 * HOUR
    swarm.answer(B, blog)
    swarm.answer(C, shop)
    assert not swarm.summary()
    swarm.now += HOUR
    assert swarm.summary() == ["A newer image for project shop: shop:1"]
    swarm.now += 3 * DAY
    assert not swarm.summary()


def test_a_summary_waits_for_a_silence_and_at_most_six_hours_for_other_tags() -> None:
    swarm = Swarm(service("db", f"db:1@{A}"), service("web", f"web:1@{A}"))
    swarm.answer(B, swarm.uses()[0])
    swarm.now += 6 * HOUR
    swarm.change(notifications=replace(swarm.view.cluster.notifications, silent_until=swarm.now + HOUR))
    assert not swarm.summary()
    swarm.now += HOUR
    assert swarm.summary() == ["A newer image for db: db:1"]


def task_of(name: str, image: str, *digests: str) -> Task:
    status = TaskStatus(state=TaskState.RUNNING, image_digests=digests)
    spec = TaskSpec(container_spec=ContainerSpec(image=image))
    return Task(id=name, service_id="web", spec=spec, desired_state=TaskState.RUNNING, status=status)


def test_a_service_without_a_digest_is_compared_by_the_images_of_its_tasks() -> None:
    swarm = Swarm(service("web", "web:1"))
    swarm.put(task_of("built", "web:1"), task_of("former", "other:1", C))
    assert not swarm.uses()
    assert [left.services for left in left_out_tags(swarm.view, swarm.view.services.values())] == [("web",)]
    swarm.put(task_of("first", "web:1", A, B))
    swarm.answer(B)
    assert not swarm.outdated(), "an image can have several digests"
    swarm.put(task_of("second", "web:1", C))
    assert not swarm.outdated(), "the new task may be ahead of the last check"
    swarm.answer(C)
    assert swarm.outdated() == {"web": C}
    swarm.put(task_of("first", "web:1", C))
    assert not swarm.outdated()


@pytest.mark.parametrize(
    ("giver", "may_use_login"),
    [("", True), ("root", True), ("trusted", True), ("limited", False), ("gone", False)],
)
def test_the_swarms_login_is_the_fallback_only_if_the_giver_of_the_credentials_may_use_it(
    giver: str, may_use_login: bool
) -> None:
    web = replace(service("web", f"registry.test/web:1@{A}"), pull_auth=GivenAuth(value="own", given_by=giver))
    swarm = Swarm(web, service("admins", web.spec.image, auth="own"))
    users = (
        User("root", "admin"),
        User("trusted", "operator", allowed=("registry-login",)),
        User("limited", "operator"),
    )
    login = RegistryLogin(registry="registry.test", auth=RegistryAuth("swarm"))
    swarm.change(registries=(login,), access=Access(users=users))
    expected = RegistryAuth("own", "swarm" if may_use_login else "")
    assert [use.auth for use in swarm.uses() if web in use.services] == [expected]
    assert len(swarm.uses()) == (1 if may_use_login else 2)
    task = Task(id="t", service_id="web", spec=web.spec.task_template, pull_auth=RegistryAuth("own"))
    assert with_login(swarm.view, task).pull_auth == expected
    from_before_a_renewal = replace(task, pull_auth=RegistryAuth("expired"))
    assert with_login(swarm.view, from_before_a_renewal).pull_auth == expected
    of_other_image = replace(task, spec=service("other", "registry.test/other:1").spec.task_template)
    assert with_login(swarm.view, of_other_image) == of_other_image
    for _ in range(2):
        swarm.answer(TagLookup(error="denied", is_refused=True))
    (notice,) = (notice for notice in failing_checks(swarm.view) if "web" in notice.services)
    own_renewal = "pyswarm service update --with-registry-auth web"
    assert notice.commands[0] == ("pyswarm login registry.test" if may_use_login else own_renewal)


def test_the_notice_about_failing_checks_tells_nothing_of_the_password() -> None:
    notices = []
    for password in ("one", "other"):
        swarm = Swarm(service("web", f"web:1@{A}", auth=password))
        for _ in range(2):
            swarm.answer(TagLookup(error="manifest unknown"))
        notices += [replace(notice, checked_at=None) for notice in failing_checks(swarm.view)]
    assert notices[0] == notices[1]


def test_checks_that_keep_failing_are_announced_once() -> None:
    swarm = Swarm(service("web", f"web:1@{A}"))
    summaries = []
    for _ in range(3):
        swarm.answer(TagLookup(error="manifest unknown"))
        summaries.append(swarm.summary())
        swarm.now += DAY
    assert summaries == [[], ["The checks for a newer image keep failing for web:1 of web"], []]
