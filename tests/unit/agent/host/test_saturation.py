"""Whether a host has processor time to spare."""

from pathlib import Path

from support.virtual_clock import VirtualClock

from pyswarm.agent.host.usage.kernel import KernelCounters
from pyswarm.agent.host.usage.saturation import CpuSaturation


async def test_a_host_is_saturated_only_while_its_processors_are_hardly_idle(tmp_path: Path) -> None:
    clock, stat = VirtualClock(), tmp_path / "proc/stat"
    stat.parent.mkdir()
    stat.write_text("cpu  1 1 1 1000 1000 1 1\n")
    cpus = CpuSaturation(KernelCounters(tmp_path), clock)
    assert not cpus.is_saturated()
    for idle_ticks, iowait_ticks, is_saturated in [(1100, 1000, False), (1110, 1000, True), (1110, 1100, False)]:
        stat.write_text(f"cpu  1 1 1 {idle_ticks} {iowait_ticks} 1 1\n")
        await clock.advance(1)
        assert [cpus.is_saturated(), cpus.is_saturated()] == [is_saturated] * 2
