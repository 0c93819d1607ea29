"""A host's regular probe of the other hosts overlaps with the probe of ``network check``."""

import asyncio
from unittest import mock

from pyswarm.common.types.paths import HostNetwork
from pyswarm.overlay.checks.selfcheck import SelfCheck
from pyswarm.overlay.etcd.model import OverlayState


async def test_a_slow_probe_does_not_replace_the_result_of_a_later_probe() -> None:
    has_begun, may_end = asyncio.Event(), asyncio.Event()

    async def conflicts(*_args: object) -> HostNetwork:
        if has_begun.is_set():
            return HostNetwork()
        has_begun.set()
        await may_end.wait()
        return HostNetwork(diverting_device="vpn0")

    unused = mock.Mock()
    check = SelfCheck(
        node_id="n1",
        clock=unused,
        metrics=unused,
        repairs=unused,
        resolver=unused,
        state=OverlayState,
        hosts=mock.Mock(probe=mock.AsyncMock(return_value=()), conflicts=conflicts),
        paths=unused,
        idle=unused,
        pids=unused,
        check_networks=unused,
        check_other_parts=(),
    )
    slow = asyncio.create_task(check.probe())
    await has_begun.wait()
    await check.probe()
    may_end.set()
    await slow
    assert check.last_paths().host.diverting_device == ""
