"""Canaries that fail by their requests or are promoted by the leader, from a node's counts on, in virtual time."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from support.swarm import Swarm
from support.usage import SampledHost
from support.user import User

from pyswarm.common.docker.labels import DOMAIN_ERRORS_LABEL, DOMAIN_LABEL
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, Unavailable
from pyswarm.common.services.canaries import PROMOTE_AFTER_LABEL
from pyswarm.common.types import SECOND_NS, Node, UpdateConfig
from pyswarm.common.types.service import CANARY_LABEL
from pyswarm.common.types.status import CanaryTraffic
from pyswarm.common.types.usage import STEP_S, Sample, SamplePage, SampleQuery, ServedRequests
from pyswarm.manager.consensus.state import StoreLoop
from pyswarm.manager.monitoring.status.canaries import canary_traffic
from pyswarm.manager.monitoring.usage.loop import UsageLoop
from pyswarm.manager.tasks.orchestrator import CanaryLoop

AFTER_5M = {PROMOTE_AFTER_LABEL: "5m"}
FIGURES = "the canaries answered 15 of 45 requests with a 5xx status, and the stable replicas 0 of 90"


class Site(Swarm):
    """A swarm whose one proxy sends each task of ``web`` 15 requests in a step. The image ``bad`` fails five."""

    def __init__(self, root: Path) -> None:
        super().__init__()
        self.user = User(self)
        self.host = SampledHost(root, self.clock)
        self.shared_errors = 0
        self.is_silent = self.is_restarting = False

    def loops(self) -> list[StoreLoop]:
        queries: Any = self
        self.usage = UsageLoop(self.store, self.clock, queries)
        return [*super().loops(), CanaryLoop(self.store, self.clock, self.usage.comparison_of)]

    def listening(self) -> list[str]:
        return [] if self.is_restarting else [node.id for node in self.store.view.nodes.values()][:1]

    def awaited(self, _answered: object) -> list[Node]:
        return list(self.store.view.nodes.values())[:1] if self.is_restarting else []

    async def ask(self, _node_id: str, _kind: object, query: SampleQuery) -> SamplePage[Sample]:
        if self.is_silent:
            raise Unavailable("the node does not answer")
        encoded = msgspec.msgpack.encode(self.host.sampler.page(query))
        return msgspec.msgpack.decode(encoded, type=SamplePage[Sample])

    async def during(self, seconds: int) -> None:
        for _ in range(seconds // STEP_S):
            await self.clock.advance(STEP_S - self.clock.now() % STEP_S)
            self.host.task_requests = {
                task.id: ServedRequests(15, max(self.shared_errors, 5 * (image == "bad")), {20: 15})
                for task, image in zip(self.user.wanted("web"), self.images(), strict=True)
            }
            await self.host.sampler.sample()
            await self.clock.advance(1)
            await self.usage.collect()
            await self.clock.advance(1)

    async def update(
        self, image: str, action: str = "pause", labels: dict[str, str] | None = None, replicas: int = 3
    ) -> None:
        config = UpdateConfig(monitor_ns=SECOND_NS, failure_action=action)
        labels = {DOMAIN_LABEL: "shop.test", CANARY_LABEL: "1", **(labels or {})}
        await self.user.update("web", image=image, replicas=replicas, update_config=config, labels=labels)

    def images(self) -> list[str]:
        return [task.spec.container_spec.image for task in self.user.wanted("web")]

    def traffic(self) -> CanaryTraffic:
        service = self.user.service("web")
        return canary_traffic(self.store.view, service, self.usage.comparison_of(service))


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    made = Site(tmp_path)
    await made.start(2)
    await made.user.create("web", 3, "v1", labels={DOMAIN_LABEL: "shop.test"})
    await made.during(30)
    yield made
    await made.stop()


async def test_a_worse_canary_is_rolled_back_with_its_figures_and_the_settings_stay(site: Site) -> None:
    await site.update("bad", "rollback", AFTER_5M)
    await site.during(15)
    assert [(counts.requests, counts.errors, counts.p95_ms) for counts in site.traffic().versions] == [
        (15, 5, 20),
        (30, 0, 20),
    ]
    await site.during(45)
    assert site.user.status("web") == ("rollback_completed", f"rollback completed: {FIGURES}")
    assert site.images() == ["v1"] * 3
    assert site.user.service("web").spec.labels.items() >= AFTER_5M.items()


async def test_a_paused_update_is_promoted_only_by_force(site: Site) -> None:
    await site.update("bad", labels=AFTER_5M)
    await site.during(360)
    assert site.user.status("web") == ("paused", f"update paused: {FIGURES}")
    with pytest.raises(FailedPrecondition, match=f"{FIGURES}.*pyswarm service promote --force web"):
        await site.user.promote("web")
    await site.user.promote("web", force=True)
    await site.during(60)
    assert (site.images(), site.user.status("web")[0]) == (["bad"] * 3, "completed")


async def test_force_does_not_promote_a_canary_that_has_crashed(site: Site) -> None:
    await site.update("v2")
    await site.during(15)
    await site.agents.fail(site.user.wanted("web")[0].id)
    await site.during(15)
    with pytest.raises(FailedPrecondition, match="cannot be promoted"):
        await site.user.promote("web", force=True)


async def test_with_the_action_continue_a_worse_canary_waits_for_a_user(site: Site) -> None:
    await site.update("bad", "continue", AFTER_5M)
    await site.during(360)
    assert site.user.status("web") == ("updating", f"the canaries await promotion: {FIGURES}")
    await site.user.promote("web")


async def test_the_next_release_is_judged_afresh(site: Site) -> None:
    await site.update("bad")
    await site.during(60)
    await site.update("v3", labels=AFTER_5M)
    await site.during(330)
    assert site.images() == ["v3"] * 3


@pytest.mark.parametrize(
    ("labels", "replicas", "shared_errors", "note"),
    [({DOMAIN_ERRORS_LABEL: "ignore"}, 3, 0, "has the label"), ({}, 1, 0, "no stable replica"), ({}, 3, 9, "")],
)
async def test_what_fails_no_canary(
    site: Site, labels: dict[str, str], replicas: int, shared_errors: int, note: str
) -> None:
    site.shared_errors = shared_errors
    await site.update("bad", "rollback", labels, replicas)
    await site.during(600)
    assert site.user.status("web") == ("updating", "the canaries await promotion")
    assert note in site.traffic().note


async def test_a_service_without_a_domain_has_no_counts_and_is_promoted(site: Site) -> None:
    await site.user.update("web", image="v1", replicas=3)
    await site.during(60)
    await site.user.update("web", image="bad", replicas=3, labels={CANARY_LABEL: "1", **AFTER_5M})
    await site.during(60)
    assert site.traffic() == CanaryTraffic(note="Requests are not counted, because the service has no domain")
    await site.during(300)
    assert site.images() == ["bad"] * 3


async def test_a_new_leader_keeps_the_counts_and_the_time_until_the_promotion(site: Site) -> None:
    await site.update("v2", labels=AFTER_5M)
    await site.during(150)
    await site.depose()
    site.lead()
    await site.during(135)
    assert site.images() == ["v2", "v1", "v1"]
    assert site.traffic().versions[0].requests == 285
    await site.during(45)
    assert site.images() == ["v2"] * 3


async def test_a_new_leader_promotes_nothing_before_it_has_the_counts(site: Site) -> None:
    await site.update("bad", labels={PROMOTE_AFTER_LABEL: "40s"})
    await site.during(15)
    await site.depose()
    await site.during(60)
    site.lead()
    await site.clock.advance(5)
    await site.during(15)
    assert (site.images(), site.user.status("web")[0]) == (["bad", "v1", "v1"], "paused")


@pytest.mark.parametrize("fault", ["is_silent", "is_restarting"])
async def test_nothing_is_promoted_while_a_node_owes_its_counts(site: Site, fault: str) -> None:
    await site.update("bad", labels={PROMOTE_AFTER_LABEL: "40s"})
    await site.during(15)
    setattr(site, fault, True)
    await site.during(60)
    setattr(site, fault, False)
    await site.during(15)
    assert (site.images(), site.user.status("web")[0]) == (["bad", "v1", "v1"], "paused")


async def test_a_node_that_never_answers_only_delays_the_promotion(site: Site) -> None:
    site.is_silent = True
    await site.update("v2", labels={PROMOTE_AFTER_LABEL: "40s"})
    await site.during(165)
    assert site.images() == ["v2"] * 3


async def test_a_clock_that_is_set_ahead_does_not_cut_the_wait_short(site: Site) -> None:
    await site.update("v2", labels=AFTER_5M)
    await site.during(30)
    site.clock.set_back(-3600)
    await site.during(270)
    assert site.images() == ["v2", "v1", "v1"]
    await site.during(60)
    assert site.images() == ["v2"] * 3


async def test_a_tolerated_crash_starts_the_time_again(site: Site) -> None:
    await site.update("v2", "continue", AFTER_5M)
    await site.during(240)
    await site.agents.fail(site.user.wanted("web")[0].id)
    await site.during(285)
    assert site.images() == ["v2", "v1", "v1"]
    await site.during(60)
    assert site.images() == ["v2"] * 3


@pytest.mark.parametrize("text", ["soon", "10", "-1m", ""])
async def test_the_label_must_be_a_duration(site: Site, text: str) -> None:
    with pytest.raises(InvalidArgument, match="it must be a duration, such as 10m"):
        await site.update("v2", labels={PROMOTE_AFTER_LABEL: text})
