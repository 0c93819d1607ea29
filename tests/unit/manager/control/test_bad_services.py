"""Every wrong or contradictory option of a service is refused in one line."""

from typing import Any

import msgspec
import pytest
from support.bad_services import BAD_SERVICES, whole

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import ServiceSpec
from pyswarm.manager.control.validate import specs


@pytest.mark.parametrize(("part", "text"), BAD_SERVICES, ids=[text[:60] for _, text in BAD_SERVICES])
def test_invalid_services_are_refused_in_one_line(part: dict[str, Any], text: str) -> None:
    spec = msgspec.convert(whole(part), ServiceSpec)
    with pytest.raises(InvalidArgument) as caught:
        specs.check_service(spec)
    assert str(caught.value) == text


def template(**fields: Any) -> dict[str, Any]:
    return whole({"TaskTemplate": {"ContainerSpec": {"Image": "busybox"}, **fields}})


def container(**fields: Any) -> dict[str, Any]:
    return template(ContainerSpec={"Image": "busybox", **fields})


@pytest.mark.parametrize(
    "raw",
    [
        container(
            Mounts=[
                {"Type": "bind", "Source": "/srv", "Target": "/srv", "BindOptions": {"Propagation": "rslave"}},
                {"Type": "volume", "Source": "data-{{.Task.Slot}}", "Target": "/data"},
                {"Type": "volume", "Target": "/scratch", "VolumeOptions": {"NoCopy": True}},
                {"Type": "tmpfs", "Target": "/tmp", "TmpfsOptions": {"SizeBytes": 2**20, "Mode": 0o1777}},
            ],
            Hosts=["10.0.0.1 db db.local", "host-gateway host", "fe80::1 six"],
            DNSConfig={"Nameservers": ["10.0.0.53", "::1"], "Search": [".", "a.example"], "Options": ["ndots:2"]},
            Healthcheck={"Test": ["CMD-SHELL", "true"], "Interval": 1_000_000, "Retries": 3},
            CapabilityAdd=["CAP_NET_ADMIN", "sys_time"],
            CapabilityDrop=["ALL"],
            StopSignal="sigrtmin+3",
            Dir="/srv/data",
            Ulimits=[{"Name": "nofile", "Soft": 5, "Hard": -1}, {"Name": "core", "Soft": -1, "Hard": -1}],
            Sysctls={"net.ipv4.ip_forward": "1"},
            OomScoreAdj=-1000,
            Privileges={"NoNewPrivileges": True, "Seccomp": {"Mode": "unconfined"}},
        ),
        container(Healthcheck={"Test": ["NONE"], "Interval": 5_000_000_000}),
        container(Hostname="h" * 64),
        container(Hostname="{{.Task.ID}}{{.Task.ID}}-{{.Node.Hostname}}"),
        whole({"TaskTemplate": {"ContainerSpec": {"Image": "busybox"}, "LogDriver": {"Options": {"a": "b"}}}}),
        container(Healthcheck={"Test": ["NONE"]}, StopSignal="64", CapabilityAdd=["all", "CAP_BPF"]),
        container(StopSignal="WINCH", CapabilityAdd=["ALL"], CapabilityDrop=["all"]),
        container(
            Mounts=[
                {
                    "Type": "volume",
                    "Source": "server/share",
                    "Target": "/x",
                    "VolumeOptions": {"DriverConfig": {"Name": "nfs"}},
                }
            ]
        ),
        template(
            Resources={"Limits": {"MemoryBytes": 2**30}, "SwapBytes": -1, "MemorySwappiness": 0},
            LogDriver={"Name": "none"},
            Pyswarm={
                "Devices": [{"PathOnHost": "/dev/fuse", "PathInContainer": "/dev/fuse"}],
                "SecurityOpt": ["no-new-privileges", "apparmor=mine", "label=disable"],
                "CpusetCpus": "0-3,5",
                "CpuShares": 2,
                "ShmSizeBytes": 2**20,
                "BlkioWeight": 10,
                "DeviceWriteIops": [{"Path": "/dev/sda", "Rate": 1}],
                "MemoryReservationBytes": 6 * 2**20,
                "PidMode": "host",
                "IpcMode": "shareable",
                "Bandwidth": {"IngressBps": 8_000, "EgressBps": 32 * 10**9},
            },
            Networks=[{"Target": "none"}],
        ),
        template(
            Placement={
                "Constraints": ["node.role == worker", "NODE.Labels.Zone in (a, b)"],
                "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}],
                "MaxReplicas": 2,
            },
            Resources={
                "Reservations": {"GenericResources": [{"DiscreteResourceSpec": {"Kind": "gpu", "Value": 1}}]}
            },
        ),
        whole({"Mode": {"Global": {}}, "UpdateConfig": {"FailureAction": "rollback"}, "RollbackConfig": {}}),
        whole({"Mode": {"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 5}}}),
        whole({"Mode": {"GlobalJob": {}}, "Pyswarm": {"DependsOn": [{"Service": "db", "Condition": "healthy"}]}}),
    ],
)
def test_options_that_engines_support_are_accepted(raw: dict[str, Any]) -> None:
    specs.check_service(msgspec.convert(raw, ServiceSpec))
