"""What an engine's host lacks, from its ``GET /info`` to the refusal of a task's options."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from pyswarm.agent.engine.hostconfig import with_cpus_at_most
from pyswarm.agent.engine.support import cpuset_cpus, lacking_options
from pyswarm.common.nodes.engine_description import description
from pyswarm.common.nodes.engine_support import needs_of, refusal, with_cpuset, with_lacking
from pyswarm.common.types import ContainerSpec, NodeDescription, ResourceRequirements, TaskSpec
from pyswarm.common.types.container import (
    DeviceRate,
    HealthConfig,
    HostOptions,
    Privileges,
    Seccomp,
)

CPU = 10**9
ABLE = {
    "NCPU": 2, "MemoryLimit": True, "SwapLimit": True, "CpuCfsQuota": True, "CPUShares": True, "CPUSet": True,
    "CgroupVersion": "1", "SecurityOptions": ["name=seccomp,profile=builtin", "name=selinux"], "Warnings": None,
    "ServerVersion": "24.0.9",
}  # fmt: skip
NOWHERE = Path("/nonexistent")


def host(cpus: str = "0-1", api: str = "1.46", **info: Any) -> NodeDescription:
    described = description(ABLE | info, hostname="h1", api_version=api)
    return with_cpuset(with_lacking(described, lacking_options(ABLE | info, NOWHERE)), cpus)


def limited(**limits: int) -> TaskSpec:
    return TaskSpec(resources=ResourceRequirements(limits=replace(ResourceRequirements().limits, **limits)))


def with_options(**options: Any) -> TaskSpec:
    return TaskSpec(pyswarm=HostOptions(**options))


@pytest.mark.parametrize(
    ("spec", "lacking", "said"),
    [
        (limited(nano_cpus=CPU), host(CpuCfsQuota=False), "does not support limit-cpu"),
        (TaskSpec(resources=ResourceRequirements(swap_bytes=0)), host(SwapLimit=False), "memory-swap"),
        (TaskSpec(resources=ResourceRequirements(memory_swappiness=0)), host(CgroupVersion="2"), "cgroup v2"),
        (with_options(cpuset_cpus="1"), host(cpus="0,2-3"), "only the CPUs 0,2-3"),
        (with_options(cpuset_cpus="0"), host(CPUSet=False), "cpuset-cpus"),
        (with_options(cpu_shares=512), host(CPUShares=False), "cpu-shares"),
        (with_options(blkio_weight=100), host(Warnings=["WARNING: No io.weight support"]), "blkio-weight"),
        (
            with_options(device_read_bps=(DeviceRate(path="/dev/sda", rate=1),)),
            host(Warnings=["WARNING: No io.max (rbps) support"]),
            "device-read-bps",
        ),
        (with_options(privileged=True), host(SecurityOptions=["name=userns"]), "userns-remap"),
        (
            TaskSpec(container_spec=ContainerSpec(privileges=Privileges(seccomp=Seccomp(mode="custom")))),
            host(SecurityOptions=None),
            "seccomp",
        ),
        (
            TaskSpec(container_spec=ContainerSpec(healthcheck=HealthConfig(start_interval_ns=1))),
            host(api="1.41"),
            "needs Docker Engine 25.0 or newer; this node has 24.0.9",
        ),
    ],
)
def test_only_a_host_that_lacks_an_option_refuses_it(spec: TaskSpec, lacking: NodeDescription, said: str) -> None:
    assert said in refusal(needs_of(spec), lacking)
    assert not refusal(needs_of(spec), host())
    assert not refusal(needs_of(spec), NodeDescription())
    assert not refusal(needs_of(TaskSpec()), lacking)


def test_a_cpuset_may_name_cpus_that_the_engine_does_not_run_on() -> None:
    assert not refusal(needs_of(with_options(cpuset_cpus="2-3")), host(cpus="0-3", NCPU=2))


@pytest.mark.parametrize(("limit", "has", "applied"), [(2, 1, 1), (1, 2, 1), (2, 0, 2)])
def test_a_cpu_limit_is_lowered_to_what_the_host_has(limit: int, has: int, applied: int) -> None:
    config = {"HostConfig": {"NanoCpus": limit * CPU}}
    assert with_cpus_at_most(config, has * CPU) == {"HostConfig": {"NanoCpus": applied * CPU}}


def test_what_the_engine_does_not_tell_is_read_from_the_cgroups(tmp_path: Path) -> None:
    assert cpuset_cpus(tmp_path) == ""
    (tmp_path / "cpuset.cpus.effective").write_text("0-3\n")
    (tmp_path / "blkio").mkdir()
    assert (cpuset_cpus(tmp_path), lacking_options(ABLE, tmp_path)) == ("0-3", ["blkio-weight"])
    (tmp_path / "blkio" / "blkio.weight").touch()
    assert lacking_options(ABLE, tmp_path) == []
