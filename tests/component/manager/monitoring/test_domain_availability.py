"""What the status, ``domain ls`` and the metrics say about the requests of visitors, in virtual time."""

from datetime import datetime, timedelta
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from support.causes import stopped_for
from support.status_world import NOW, checked_status, node, running, service, starting, view_of
from support.virtual_clock import VirtualClock

from pyswarm.common.docker.labels import DOMAIN_ERRORS_LABEL, STACK_LABEL
from pyswarm.common.domains.labels import PROXY_LABEL
from pyswarm.common.errors import Unavailable
from pyswarm.common.types import EPOCH, Domain, DomainTarget, Endpoint, Task, TaskState, timestamp
from pyswarm.common.types.deployment import Deployment, DeploymentSpec, DeploymentState
from pyswarm.common.types.domain_certificate import CertifiedKey, DomainCertificate
from pyswarm.common.types.domain_status import ListeningPort
from pyswarm.common.types.service import ReplicatedMode, RestartPolicy, ServiceMode
from pyswarm.common.types.status import Problem, SwarmStatus
from pyswarm.common.types.task import ContainerStatus
from pyswarm.common.types.usage import STEP_S, RequestCounts, Sample, Used
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.timeline import Timeline
from pyswarm.manager.monitoring.status import domain_observer
from pyswarm.manager.monitoring.status.domain_observer import DomainObserver
from pyswarm.manager.monitoring.status.report import StatusFacts
from pyswarm.manager.monitoring.status.services import examine
from pyswarm.manager.monitoring.timeline.spells import spell_entries
from pyswarm.manager.monitoring.usage.ledger import Ledger
from pyswarm.manager.resources.domains.availability import still_valid
from pyswarm.manager.resources.domains.metrics import domain_metrics
from pyswarm.manager.resources.domains.status import DomainStatuses
from pyswarm.manager.tasks.orchestrator.actions import not_restarted

HTTP = [ListeningPort(80, is_loopback=False)]
#: The engine's resolver listens in every container.
NOTHING = [ListeningPort(40123, is_loopback=True)]
#: The requests of one step.
NO_VISITORS = RequestCounts()
ANSWERED = RequestCounts(total=30, connected=30)
REFUSED = RequestCounts(total=30, errors=30, unconnected=30)
FAILING = RequestCounts(total=30, errors=30, connected=30)
UNAVAILABLE = "Domain shop.test is unavailable"
ERRORS = "Domain shop.test answers many requests with an error"


class Site:
    """The service ``web`` with the domain shop.test, whose one task has run for an hour."""

    def __init__(self) -> None:
        self.clock = VirtualClock(NOW.timestamp())
        self.service = service("web", endpoint=Endpoint(domains=(Domain("shop.test"),)))
        self.nodes = [node("h1")]
        self.tasks: list[Task] = []
        #: By the id of the container. None stands for a node that does not answer.
        self.listeners: dict[str, list[ListeningPort] | None] = {}
        self.asked: list[str] = []
        self.timeline, self.timeline_writes = Timeline(), 0
        self._deployments: list[Deployment] = []
        self._ledger = Ledger(self._step)
        self._store = SimpleNamespace(view=None)
        parts: Any = (self._store, self, self.clock, self._ledger.recent_requests)
        self.observer = DomainObserver(*parts)
        self.add_task("old", HTTP, age_s=3600)

    @property
    def _step(self) -> int:
        return int(self.clock.now() // STEP_S)

    def add_task(self, name: str, listeners: list[ListeningPort], *, age_s: float = 0, start_s: float = 1) -> None:
        """Adds a task that has counted as running for ``age_s``, and took ``start_s`` to get there."""
        task, since_s = running(self.service, domain_port=80), self.clock.now() - age_s
        status = replace(
            task.status, running_since=timestamp(since_s), container_status=ContainerStatus(container_id=name)
        )
        self.tasks.append(replace(task, id=name, status=status, created_at=timestamp(since_s - start_s)))
        self.listeners[name] = listeners

    def replace_tasks(self) -> None:
        """Replaces all tasks by a task that has just begun to start."""
        self.tasks = [starting(self.service, age_s=NOW.timestamp() - self.clock.now())]

    async def ask(self, _node_id: str, _query: object, container_id: str, at_most_s: float) -> list[ListeningPort]:
        assert at_most_s > 0
        self.asked.append(container_id)
        if (listeners := self.listeners[container_id]) is None:
            raise Unavailable("the node does not answer")
        return listeners

    def view(self) -> View:
        issued = CertifiedKey(not_after=NOW.replace(year=NOW.year + 1))
        view = view_of(self.service, *self.nodes, *self.tasks)
        for domain in self.service.endpoint.domains:
            view.domain_certificates.put(DomainCertificate(id=domain.name, name=domain.name, issued=issued))
        for deployment in self._deployments:
            view.deployments.put(deployment)
        return view

    async def during(self, seconds: int, requests: RequestCounts = NO_VISITORS) -> list[str]:
        """Lets time pass with these requests in each step. Returns the titles that the status has had."""
        titles = []
        for _ in range(seconds // 5):
            await self.clock.advance(5)
            view = self._store.view = self.view()
            if self.clock.now() % STEP_S == 0:
                sample = Sample(STEP_S, Used(), requests={"web": requests})
                self._ledger.add(view, "h1", [(self._step, sample)], self._step)
                self._ledger.complete(view, self._step)
            if self.clock.now() % 10 == 0:
                await self.observer.observe()
                status = self._status()
                titles += [problem.title for problem in status.problems]
                due = list(spell_entries(self.timeline, status, view, led_s=3600))
                self.timeline.extend(map(msgspec.msgpack.encode, due))
                self.timeline_writes += len(due)
        return list(dict.fromkeys(titles))

    def deploy(self, at: datetime) -> None:
        number, spec = len(self._deployments) + 1, DeploymentSpec(name="shop")
        made = Deployment(id=f"d{number}", number=number, spec=spec, created_at=at, state=DeploymentState.HEALTHY)
        self._deployments.append(made)

    def problems(self) -> tuple[Problem, ...]:
        return self._status().problems

    def _status(self) -> SwarmStatus:
        view, now = self.view(), timestamp(self.clock.now())
        facts = StatusFacts(now, [examine(view, self.service, now)], availability=self.observer.availability)
        return checked_status(view, facts)

    def listed_states(self) -> list[str]:
        statuses = DomainStatuses(self.view(), timestamp(self.clock.now()), self.observer.availability)
        return [status.state for status in statuses.of(self.service)]

    def counted_states(self) -> dict[str, float]:
        states, *_ = domain_metrics(self.view(), self.clock.now(), self.observer.availability)
        return {sample.labels["state"]: sample.value for sample in states.samples if sample.value}

    def scale(self, replicas: int) -> None:
        mode = ServiceMode(replicated=ReplicatedMode(replicas=replicas))
        self.service = replace(self.service, spec=replace(self.service.spec, mode=mode))


@pytest.fixture
def site() -> Site:
    return Site()


@pytest.mark.parametrize("requests", [NO_VISITORS, REFUSED])
async def test_a_port_that_stays_closed_for_a_minute_is_an_error_until_it_opens(
    site: Site, requests: RequestCounts
) -> None:
    assert await site.during(600) == []
    site.listeners["old"] = NOTHING
    assert await site.during(60, requests) == []
    assert await site.during(120, requests) == [UNAVAILABLE]
    (problem,) = site.problems()
    assert (problem.severity, problem.affected) == ("error", ("web",))
    assert problem.cause == "Task web.1 no longer listens on port 80: clients get 503."
    assert problem.commands == ("pyswarm service logs --tail 50 web", "pyswarm service update --force web")
    assert (site.listed_states(), site.counted_states()) == (["unavailable"], {"unavailable": 1})

    site.listeners["old"] = HTTP
    assert await site.during(60) + await site.during(300, ANSWERED) == []
    assert (site.listed_states(), site.counted_states()) == (["ready"], {"ready": 1})


async def test_one_task_that_listens_is_enough_and_is_the_only_one_asked_about(site: Site) -> None:
    for number in range(12):
        site.add_task(f"deaf{number}", NOTHING, age_s=3600)
    await site.during(60)
    site.asked.clear()
    assert await site.during(300) == []
    assert set(site.asked) == {"old"}
    site.listeners["old"] = NOTHING
    assert await site.during(120) == [UNAVAILABLE]


async def test_only_the_domain_with_the_closed_port_is_unavailable(site: Site) -> None:
    site.service = replace(site.service, endpoint=Endpoint(domains=(Domain("shop.test"), Domain("api.test"))))
    site.tasks = [replace(site.tasks[0], domain_target=DomainTarget(ports={"api.test": 8000}))]
    assert await site.during(120, ANSWERED) == ["Domain api.test is unavailable"]
    assert site.listed_states() == ["ready", "unavailable"]
    assert "pyswarm service update --domain-add api.test:80 web" in site.problems()[0].remedy


async def test_a_node_that_does_not_answer_neither_begins_nor_ends_an_outage(site: Site) -> None:
    site.listeners["old"] = None
    assert await site.during(300) == []
    site.listeners["old"] = NOTHING
    await site.during(90)
    site.listeners["old"] = None
    await site.during(300)
    assert [problem.title for problem in site.problems()] == [UNAVAILABLE]


async def test_a_replacement_that_does_not_listen_either_does_not_end_the_outage(site: Site) -> None:
    site.listeners["old"] = NOTHING
    await site.during(90)
    site.replace_tasks()
    await site.during(60)
    assert [problem.title for problem in site.problems()] == [UNAVAILABLE]
    site.tasks.clear()
    site.add_task("new", NOTHING, start_s=61)
    await site.during(60)
    assert [problem.title for problem in site.problems()] == [UNAVAILABLE]


async def test_a_slow_start_raises_no_alarm_for_five_minutes(site: Site) -> None:
    site.replace_tasks()
    assert await site.during(60, REFUSED) == []
    site.tasks.clear()
    site.add_task("new", NOTHING, start_s=61)
    assert await site.during(290, REFUSED) == []
    assert await site.during(20, REFUSED) == [UNAVAILABLE]


@pytest.mark.parametrize(
    ("listeners", "start_s"),
    [([ListeningPort(8080, is_loopback=False)], 61), ([ListeningPort(80, is_loopback=True)], 61), (NOTHING, 2)],
    ids=["another port", "loopback", "it had opened its port"],
)
async def test_a_new_task_that_has_finished_its_start_gets_only_the_minute(
    site: Site, listeners: list[ListeningPort], start_s: float
) -> None:
    site.tasks.clear()
    site.add_task("new", listeners, start_s=start_s)
    assert await site.during(70) == [UNAVAILABLE]


async def test_a_service_that_is_stopped_and_started_raises_no_alarm(site: Site) -> None:
    site.scale(0)
    site.tasks.clear()
    assert await site.during(600, REFUSED) == []
    assert site.counted_states() == {"stopped": 1}
    site.scale(1)
    site.add_task("new", HTTP)
    assert await site.during(15, RequestCounts(30, 29, connected=1, unconnected=29)) == []
    assert await site.during(600, RequestCounts(1, connected=1)) == []


@pytest.mark.parametrize("condition", ["none", "on-failure"])
async def test_a_site_whose_last_task_has_exited_with_code_0_is_an_error(site: Site, condition: Any) -> None:
    template = replace(site.service.spec.task_template, restart_policy=RestartPolicy(condition=condition))
    site.service = replace(site.service, spec=replace(site.service.spec, task_template=template))
    exited = replace(
        site.tasks[0],
        spec=template,
        status=replace(site.tasks[0].status, state=TaskState.COMPLETE),
        desired_state=TaskState.SHUTDOWN,
        **stopped_for(not_restarted(f"its restart condition is {condition}")),
    )
    site.tasks = [exited]
    assert await site.during(120, REFUSED) == ["Service web has exited"]
    assert site.problems()[0].severity == "error"

    site.add_task("other", HTTP)
    site.tasks[1] = replace(site.tasks[1], slot=2)
    assert await site.during(120, ANSWERED) == []

    site.tasks = [exited]
    site.scale(0)
    assert await site.during(120) == []

    site.scale(1)
    site.service = replace(site.service, endpoint=Endpoint())
    assert await site.during(120) == []


async def test_stopping_a_service_ends_its_outage(site: Site) -> None:
    site.listeners["old"] = NOTHING
    assert await site.during(90) == [UNAVAILABLE]
    site.scale(0)
    site.tasks.clear()
    assert await site.during(60, REFUSED) == []


async def test_connections_that_all_fail_are_one_error_until_one_succeeds(site: Site) -> None:
    with_redirects = RequestCounts(total=60, errors=30, unconnected=30)
    assert await site.during(60, REFUSED) == []
    assert await site.during(60, with_redirects) == [UNAVAILABLE]
    assert site.problems()[0].cause == "Every attempt to connect to a task of web fails: clients get 503."
    await site.during(1800)
    assert site.listed_states() == ["unavailable"]
    await site.during(120, REFUSED)
    await site.during(30, RequestCounts(1, connected=1))
    assert await site.during(300, RequestCounts(1, connected=1)) == []


async def test_failed_connections_are_forgotten_after_an_hour_without_visitors(site: Site) -> None:
    assert await site.during(90, REFUSED) == [UNAVAILABLE]
    await site.during(3600)
    assert site.problems() == ()


async def test_service_why_does_not_blame_a_new_task_for_the_failures_before_it(site: Site) -> None:
    await site.during(90, REFUSED)
    availability = site.observer.availability["web"]
    site.add_task("new", HTTP)
    findings = [still_valid(availability, task).finding_for(Domain("shop.test")) for task in site.tasks]
    assert [finding is not None for finding in findings] == [True, False]


async def test_a_few_failed_connections_are_no_problem(site: Site) -> None:
    assert await site.during(45, REFUSED) + await site.during(600) == []
    assert await site.during(600, RequestCounts(30, 6, connected=24, unconnected=6)) == []


async def test_connections_that_mostly_fail_are_a_warning(site: Site) -> None:
    assert await site.during(120, RequestCounts(30, 20, connected=10, unconnected=20)) == [ERRORS]


@pytest.mark.parametrize(
    ("seconds", "total", "errors", "titles"),
    [(60, 5, 2, [ERRORS]), (60, 4, 4, []), (75, 4, 4, [ERRORS]), (600, 50, 10, []), (45, 500, 500, [])],
)
async def test_over_a_fifth_of_twenty_requests_must_fail_for_a_minute(
    site: Site, seconds: int, total: int, errors: int, titles: list[str]
) -> None:
    await site.during(seconds, RequestCounts(total, errors, connected=total))
    assert await site.during(270) == titles
    await site.during(40)
    assert site.problems() == ()


async def test_a_quiet_site_whose_requests_all_fail_gets_the_warning(site: Site) -> None:
    for _ in range(20):
        assert site.problems() == ()
        await site.during(15, RequestCounts(1, 1, connected=1))
        await site.during(105)
    assert site.problems()[0].cause == "20 of 20 requests have ended with a 5xx status."


async def test_each_spell_is_one_line_of_the_timeline_with_its_counts(site: Site) -> None:
    await site.during(180, ANSWERED)
    began_at = timestamp(site.clock.now())
    for requests in (FAILING, ANSWERED, FAILING):
        await site.during(45, requests)
    await site.during(3465, RequestCounts(30, 9, connected=30))
    assert [entry.is_open for entry in site.timeline.entries()] == [True]
    await site.during(90, ANSWERED)
    assert site.problems() == ()
    await site.during(60, FAILING)
    await site.during(90, ANSWERED)
    assert [(entry.text, entry.last_at - entry.at, entry.is_open) for entry in site.timeline.entries()] == [
        ("2259 of 7200 requests have ended with a 5xx status", timedelta(hours=1), False),
        ("120 of 120 requests have ended with a 5xx status", timedelta(minutes=1), False),
    ]
    assert next(site.timeline.entries()).at == began_at
    assert site.timeline_writes < 40


@pytest.mark.parametrize(("after_s", "is_linked"), [(0, True), (585, True), (630, False)])
async def test_a_spell_soon_after_a_deployment_names_it_and_the_rollback(
    site: Site, after_s: int, is_linked: bool
) -> None:
    site.service = replace(site.service, spec=replace(site.service.spec, labels={STACK_LABEL: "shop"}))
    site.deploy(EPOCH)
    site.deploy(timestamp(site.clock.now()))
    await site.during(after_s, ANSWERED)
    await site.during(90, FAILING)
    (problem,), (entry,) = site.problems(), site.timeline.entries()
    assert ["of deployment 2 of shop" in text for text in (problem.cause, entry.text)] == [is_linked] * 2
    assert ("pyswarm stack rollback shop" in problem.commands) == is_linked

    site.deploy(timestamp(site.clock.now()))
    assert "pyswarm stack rollback shop" not in site.problems()[0].commands


async def test_server_errors_are_a_warning_through_a_deployment_unless_a_label_allows_them(site: Site) -> None:
    assert await site.during(60, FAILING) == [ERRORS]
    site.tasks.clear()
    site.add_task("new", HTTP)
    await site.during(10, FAILING)
    assert [problem.severity for problem in site.problems()] == ["warning"]
    assert (site.listed_states(), site.counted_states()) == (["warning"], {"warning": 1})

    site.service = replace(site.service, spec=replace(site.service.spec, labels={DOMAIN_ERRORS_LABEL: "Ignore"}))
    assert await site.during(300, FAILING) == []
    site.listeners["new"] = NOTHING
    assert await site.during(90, REFUSED) == [UNAVAILABLE]


async def test_a_swarm_without_a_proxy_has_one_error(site: Site) -> None:
    site.nodes = [node(name) for name in ("h1", "h2", "h3")]
    site.nodes = [replace(host, spec=replace(host.spec, labels={PROXY_LABEL: "false"})) for host in site.nodes]
    assert await site.during(10) == ["No host serves the domains"]
    site.scale(0)
    assert await site.during(10) == []


async def test_services_beyond_the_limit_of_a_round_are_asked_about_in_turn(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(domain_observer, "SERVICES_PER_ROUND", 2)
    site, objects = Site(), []
    for name in "abcde":
        site.service = service(name, endpoint=Endpoint(domains=(Domain(f"{name}.test"),)))
        site.add_task(name, HTTP)
        objects += [site.service, site.tasks[-1]]
    parts: Any = (SimpleNamespace(view=view_of(*objects)), site, site.clock, lambda _service_id: {})
    observer = DomainObserver(*parts)
    for _ in range(3):
        await observer.observe()
        await site.clock.advance(10)
    assert site.asked == [*"abcde", "a"]
