"""Which permissions a task needs."""

from typing import Any

import msgspec
import pytest

from pyswarm.common.types import PERMISSIONS, Policy, TaskSpec
from pyswarm.common.types.cluster import ALLOWED_AT_INIT
from pyswarm.manager.access.policy import WORDS, permissions_of


def volume(driver: str = "local", **options: str) -> dict[str, Any]:
    config = {"Name": driver, "Options": options}
    mount = {"Type": "volume", "Source": "data", "VolumeOptions": {"DriverConfig": config}}
    return {"ContainerSpec": {"Mounts": [mount]}}


@pytest.mark.parametrize(
    ("template", "needed"),
    [
        ({}, set()),
        ({"ContainerSpec": {"Mounts": [{"Type": "bind"}, {"Type": "volume"}]}}, {"bind"}),
        (volume(device="/", type="none", o="bind"), {"bind"}),
        (volume("", device="/dev/sdb", type="ext4"), {"bind"}),
        (volume(type="overlay", device="overlay", o="lowerdir=/etc,upperdir=/a,workdir=/b"), {"bind"}),
        (volume(device=":/export", type="nfs", o="addr=192.0.2.1"), set()),
        (volume(device="tmpfs", type="tmpfs", o="size=1m"), set()),
        (volume(device="/", type="tmpfs", o="bind"), {"bind"}),
        (volume(device="/", type="nfs", o="rw,rbind"), {"bind"}),
        (volume(device="/", type="nfs", o="{{.Service.Name}}"), {"bind"}),
        (volume(), set()),
        (volume("elsewhere", device="/"), set()),
        ({"ContainerSpec": {"CapabilityAdd": ["CAP_NET_ADMIN"]}}, {"cap-add"}),
        ({"ContainerSpec": {"Privileges": {"NoNewPrivileges": True}}}, set()),
        ({"ContainerSpec": {"Privileges": {"Seccomp": {"Mode": "unconfined"}}}}, {"security-opt"}),
        ({"ContainerSpec": {"Privileges": {"SELinuxContext": {"Disable": True}}}}, {"security-opt"}),
        ({"ContainerSpec": {"Privileges": {"SELinuxContext": {"Disable": False}}}}, set()),
        ({"Networks": [{"Target": "host"}]}, {"network-host"}),
        ({"Networks": [{"Target": "abc"}]}, set()),
        ({"Pyswarm": {"Privileged": True, "PidMode": "host", "IpcMode": "private"}}, {"privileged", "pid-host"}),
        ({"Pyswarm": {"SecurityOpt": ["no-new-privileges"]}}, set()),
        ({"Pyswarm": {"SecurityOpt": ["seccomp=unconfined"]}}, {"security-opt"}),
        ({"Pyswarm": {"DeviceReadBps": [{"Path": "/dev/sda", "Rate": 1}]}}, {"blkio"}),
        ({"Pyswarm": {"Devices": [{"PathOnHost": "/dev/null"}], "CpusetCpus": "0"}}, {"device", "cpuset"}),
    ],
)
def test_the_permissions_that_a_task_needs_are_found(template: dict[str, Any], needed: set[str]) -> None:
    assert permissions_of(msgspec.convert(template, TaskSpec)) == needed


def test_a_new_swarm_has_the_default_policy_and_an_old_one_keeps_its_own() -> None:
    """Swarms of the first release did not store the default policy, so it must never change."""
    assert set(WORDS) == set(PERMISSIONS)
    assert (
        *("bind", "blkio", "cap-add", "cpu-shares", "cpuset", "memory-reservation", "network-bridge"),
        *("network-host", "network-none", "security-opt", "shm-size"),
    ) == ALLOWED_AT_INIT
    assert set(PERMISSIONS) >= {*ALLOWED_AT_INIT, "privileged", "device", "pid-host", "ipc-host"}
    assert set(Policy().allowed) == set(ALLOWED_AT_INIT) - {"network-host", "security-opt"}
