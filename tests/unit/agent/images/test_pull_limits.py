"""How often a host asks a registry that refuses its pulls."""

from itertools import pairwise
from pathlib import Path
from typing import Any, cast

import pytest
from support.fake_engine import FakeEngine
from support.virtual_clock import VirtualClock

from pyswarm.agent.engine.pull_limits import PullLimits
from pyswarm.agent.images.inventory import NodeImages
from pyswarm.agent.images.transfer import SwarmImages
from pyswarm.common.types import RegistryAuth
from pyswarm.common.types.image import WantedImage

NOBODY = RegistryAuth()


@pytest.mark.parametrize(
    "reason",
    ["toomanyrequests: wait", "error from registry: You have reached your unauthenticated pull rate limit"],
)
def test_a_rate_limit_is_asked_less_and_less_often(reason: str) -> None:
    limits, asked_s = PullLimits(), []
    for now_s in range(1000):
        if not limits.refusal("db:16", NOBODY, now_s):
            asked_s.append(now_s)
            limits.note("db:16", NOBODY, reason, now_s)
    assert [later - earlier for earlier, later in pairwise(asked_s)] == [10, 20, 40, 80, 160, 300, 300]
    assert limits.refusal("db:17", NOBODY, 1000) == reason
    assert not limits.refusal("db:16", RegistryAuth(value="login"), 1000)


@pytest.mark.parametrize("reason", ["", "manifest unknown"])
def test_any_other_answer_ends_the_wait(reason: str) -> None:
    limits = PullLimits()
    limits.note("db:16", NOBODY, "toomanyrequests", 0)
    limits.note("db:16", NOBODY, reason, 1)
    assert not limits.refusal("db:16", NOBODY, 1)


async def test_a_copy_that_is_refused_is_pulled_less_and_less_often(tmp_path: Path) -> None:
    engine, clock = FakeEngine(), VirtualClock()
    images = SwarmImages(engine.image_store, clock, cast(Any, None), lambda _name: [], tmp_path)
    node = NodeImages(engine, images)
    for _minute in range(60):
        node.fetch([WantedImage(name="db:16")])
        await clock.advance(60)
    await images.stop()
    assert len(engine.calls) == 5
