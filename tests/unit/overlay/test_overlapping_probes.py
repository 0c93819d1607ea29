"""When a host probes the other hosts, and what counts if that overlaps with the probe of ``network check``."""

import asyncio
from unittest import mock

import pytest

from pyswarm.common.types import ProbeResult, TransportProbe
from pyswarm.common.types.paths import HostNetwork
from pyswarm.overlay.checks.selfcheck import SelfCheck
from pyswarm.overlay.etcd.model import NodeEntry, OverlayState


def _self_check(clock: mock.Mock, hosts: mock.Mock, paths: mock.Mock | None = None) -> SelfCheck:
    unused = mock.Mock()
    return SelfCheck(
        node_id="n1",
        clock=clock,
        metrics=unused,
        repairs=unused,
        resolver=unused,
        state=lambda: OverlayState(nodes={"n2": NodeEntry("n2", "h2", "192.0.2.2", 2)}),
        hosts=hosts,
        paths=paths or unused,
        idle=unused,
        pids=unused,
        check_networks=unused,
        check_other_parts=(),
    )


@pytest.mark.parametrize(("failures", "early_probes"), [(0, 1), (3, 4), (99, 10)])
async def test_a_host_repeats_its_first_probes_until_all_hosts_answer(failures: int, early_probes: int) -> None:
    async def sleep(delay_s: float) -> None:
        if delay_s > 5:
            raise asyncio.CancelledError

    answers = [(ProbeResult("n2", error="no answer"),)] * failures + [(ProbeResult("n2", True),)]
    hosts = mock.Mock(probe=mock.AsyncMock(side_effect=answers), conflicts=mock.AsyncMock())
    with pytest.raises(asyncio.CancelledError):
        await _self_check(mock.Mock(sleep=sleep), hosts).run()
    assert hosts.probe.await_count == early_probes


async def test_a_slow_probe_does_not_replace_the_result_of_a_later_probe() -> None:
    has_begun, may_end = asyncio.Event(), asyncio.Event()

    async def conflicts(*_args: object) -> HostNetwork:
        if has_begun.is_set():
            return HostNetwork()
        has_begun.set()
        await may_end.wait()
        return HostNetwork(diverting_device="vpn0")

    check = _self_check(mock.Mock(), mock.Mock(probe=mock.AsyncMock(return_value=()), conflicts=conflicts))
    slow = asyncio.create_task(check.probe())
    await has_begun.wait()
    await check.probe()
    may_end.set()
    await slow
    assert check.last_paths().host.diverting_device == ""


async def test_silent_tasks_and_lost_large_packets_are_reported_once_they_last() -> None:
    whole, narrow = (
        (ProbeResult("n2", True, 1, "", (TransportProbe("vxlan", True, 1450, n),)),) for n in (1450, 84)
    )
    are_faulty = [True, False, True, True, True, True, False]
    now_s, reports = 0.0, []

    async def sleep(delay_s: float) -> None:
        nonlocal now_s
        now_s += delay_s + 0.01
        paths = check.last_paths()
        reports.append((sum(kind.lost_bytes for kind in paths.kinds), paths.silent_task_ids))
        if len(reports) == len(are_faulty) + 2:
            raise asyncio.CancelledError

    probe = mock.AsyncMock(side_effect=[whole, *(narrow if is_faulty else whole for is_faulty in are_faulty)])
    watch = mock.AsyncMock(side_effect=[{"t"} if is_faulty else set() for is_faulty in are_faulty])
    hosts = mock.Mock(probe=probe, conflicts=mock.AsyncMock(return_value=HostNetwork()))
    check = _self_check(mock.Mock(sleep=sleep, monotonic=lambda: now_s), hosts, mock.Mock(watch=watch))
    with pytest.raises(asyncio.CancelledError):
        await check.run()
    assert reports[2:] == [(0, ())] * 4 + [(1450, ()), (1450, ("t",)), (0, ())]
