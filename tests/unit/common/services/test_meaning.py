"""Specs that mean the same to a container, and those that do not."""

import pytest
from msgspec.structs import replace

from pyswarm.common.services.meaning import means_same
from pyswarm.common.types import SECOND_NS, ContainerSpec, HealthConfig, Mount, Placement, RestartPolicy, TaskSpec
from pyswarm.common.types.container import (
    AppArmor,
    BindOptions,
    Driver,
    Privileges,
    Seccomp,
    TmpfsOptions,
    VolumeOptions,
)


def spec(**container: object) -> TaskSpec:
    return TaskSpec(container_spec=ContainerSpec(image="x", **container))  # type: ignore[arg-type]


SPELLED_OUT = RestartPolicy(condition="any", delay_ns=5 * SECOND_NS, max_attempts=0, window_ns=0)


@pytest.mark.parametrize(
    ("short", "long"),
    [
        (spec(), replace(spec(), restart_policy=SPELLED_OUT, runtime="container")),
        (spec(), spec(stop_grace_period_ns=10 * SECOND_NS, healthcheck=HealthConfig())),
        (spec(), spec(privileges=Privileges(seccomp=Seccomp(mode="default"), app_armor=AppArmor(mode="default")))),
        (
            spec(healthcheck=HealthConfig(test=("NONE",))),
            spec(healthcheck=HealthConfig(test=("NONE",), interval_ns=SECOND_NS)),
        ),
        (
            spec(mounts=(Mount(type="bind", source="/a", target="/b"),)),
            spec(
                mounts=(
                    Mount(
                        type="bind",
                        source="/a",
                        target="/b",
                        consistency="default",
                        bind_options=BindOptions(propagation="rprivate"),
                    ),
                )
            ),
        ),
        (
            spec(mounts=(Mount(type="volume", source="a", target="/b"),)),
            spec(
                mounts=(
                    Mount(
                        type="volume",
                        source="a",
                        target="/b",
                        volume_options=VolumeOptions(driver_config=Driver(name="local")),
                    ),
                )
            ),
        ),
        (
            spec(mounts=(Mount(type="tmpfs", target="/b"),)),
            spec(mounts=(Mount(type="tmpfs", target="/b", tmpfs_options=TmpfsOptions()),)),
        ),
    ],
)
def test_explicit_defaults_mean_the_same(short: TaskSpec, long: TaskSpec) -> None:
    assert short != long
    assert means_same(short, long)
    assert means_same(long, short)


@pytest.mark.parametrize(
    "other",
    [
        replace(spec(), restart_policy=replace(SPELLED_OUT, delay_ns=0)),
        replace(spec(), restart_policy=replace(SPELLED_OUT, max_attempts=1)),
        replace(spec(), restart_policy=replace(SPELLED_OUT, window_ns=1)),
        replace(spec(), force_update=1),
        replace(spec(), placement=Placement(max_replicas=1)),
        spec(stop_grace_period_ns=0),
        spec(healthcheck=HealthConfig(test=("NONE",))),
        spec(healthcheck=HealthConfig(interval_ns=1)),
        spec(init=False),
        spec(env=("A=1",)),
        spec(privileges=Privileges(seccomp=Seccomp(mode="unconfined"))),
    ],
)
def test_settings_that_change_the_container_are_a_difference(other: TaskSpec) -> None:
    assert not means_same(spec(), other)
