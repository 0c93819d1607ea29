"""Specs of services that together set every field of ``ServiceSpec``, in the JSON of the API.

Some options exclude each other, so there are several services. A test fails for a field that none of them sets.
"""

import base64
from collections.abc import Iterator
from typing import Any

import msgspec
from msgspec import inspect

from pyswarm.common.docker.labels import STACK_LABEL

Json = dict[str, Any]
SECOND_NS = 10**9
MIB = 2**20
#: The fields that no user can give a service.
_NOT_OPTIONS = {
    # Managers fill these in.
    "Pyswarm.BuildArchitecture",
    "Pyswarm.ImageKey",
    "Pyswarm.ImageRebuilt",
    # These are refused.
    "TaskTemplate.NetworkAttachmentSpec",
    "TaskTemplate.Runtime",
}


def every_option(network_id: str, secret_id: str, config_id: str) -> list[Json]:
    """Returns the specs. They use a network, the secret ``password`` and the config ``settings``."""
    web = {
        "Name": "shop_web",
        "Labels": {STACK_LABEL: "shop"},
        "TaskTemplate": {
            "ContainerSpec": _container(secret_id, config_id),
            "Resources": _resources(),
            "RestartPolicy": {
                "Condition": "on-failure",
                "Delay": SECOND_NS,
                "MaxAttempts": 3,
                "Window": SECOND_NS,
            },
            "Networks": [
                {
                    "Target": network_id,
                    "Aliases": ["www", "front"],
                    "DriverOpts": {"com.docker.network.endpoint.sysctls": "net.ipv4.conf.IFNAME.log_martians=1"},
                }
            ],
            "ForceUpdate": 2,
            "Placement": {
                "Constraints": ["node.role == worker", "node.labels.disk==ssd"],
                "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}],
                "MaxReplicas": 2,
                "Platforms": [{"Architecture": "amd64", "OS": "linux"}],
            },
            "LogDriver": {"Name": "json-file", "Options": {"max-size": "1m"}},
            "Pyswarm": _host_options(),
        },
        "Mode": {"Replicated": {"Replicas": 2}},
        "UpdateConfig": _update_config("rollback"),
        "RollbackConfig": _update_config("continue"),
        "EndpointSpec": {
            "Mode": "vip",
            "Ports": [
                {**port(8080, 80, "ingress"), "Name": "http"},
                {**port(8471, 81, "host"), "HostIP": "127.0.0.1"},
                {**port(5353, 53, "host"), "Protocol": "udp", "HostIP": "::1"},
                {"Protocol": "tcp", "TargetPort": 82, "PublishMode": "host"},
                {"Protocol": "tcp", "TargetPort": 82, "PublishMode": "host", "HostIP": "10.0.0.1"},
            ],
        },
        "Pyswarm": {
            "DependsOn": [{"Service": "shop_migrate", "Condition": "completed"}],
            "ProgressDeadline": 90 * SECOND_NS,
            "VolumePlacement": "free",
            "PlacedWith": ["shop_worker"],
        },
    }
    sidecar = _small_service("shop_sidecar", {"Replicated": {"Replicas": 2}})
    sidecar["TaskTemplate"] |= {"Networks": [{"Target": "none"}], "Pyswarm": {"NetworkService": "shop_web"}}
    agent = _small_service("shop_agent", {"Global": {}})
    agent["TaskTemplate"]["Pyswarm"] = {"Privileged": True}
    agent["TaskTemplate"]["ContainerSpec"]["Privileges"] = {
        "CredentialSpec": None,
        "SELinuxContext": {"Disable": True, "User": "", "Role": "", "Type": "", "Level": ""},
        "NoNewPrivileges": False,
    }
    agent["EndpointSpec"] = {"Mode": "dnsrr"}
    migrate = _small_service("shop_migrate", {"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 4}})
    migrate["TaskTemplate"]["Pyswarm"] = {"AwaitAttach": True}
    sweep = _small_service("shop_sweep", {"GlobalJob": {}})
    for job in (migrate, sweep):
        job["TaskTemplate"]["RestartPolicy"] = {"Condition": "none"}
    return [migrate, web, sidecar, agent, sweep]


def with_fixed_address(network_id: str, address: str) -> Json:
    """Returns the spec of a service with a fixed address, which Docker Swarm has no counterpart for."""
    resolver = _small_service("shop_resolver", {"Replicated": {"Replicas": 1}})
    resolver["TaskTemplate"]["Networks"] = [{"Target": network_id, "IPv4Address": address}]
    return resolver


def port(published: int, target: int, mode: str) -> Json:
    """Returns a published TCP port."""
    return {"Protocol": "tcp", "TargetPort": target, "PublishedPort": published, "PublishMode": mode}


def declared_fields(info: inspect.Type, prefix: str = "") -> Iterator[str]:
    """Yields the path of every option in a type, such as ``EndpointSpec.Ports.HostIP``."""
    if isinstance(info, inspect.UnionType):
        for alternative in info.types:
            yield from declared_fields(alternative, prefix)
    elif isinstance(info, inspect.CollectionType):
        yield from declared_fields(info.item_type, prefix)
    elif isinstance(info, inspect.StructType):
        for field in info.fields:
            if (path := prefix + field.encode_name) not in _NOT_OPTIONS:
                yield path
                yield from declared_fields(field.type, f"{path}.")


def changed_fields(value: Any, prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yields the path of every field of an object that does not have its default, with its value if that is a
    plain one."""
    if isinstance(value, tuple):
        for item in value:
            yield from changed_fields(item, prefix)
    elif isinstance(value, msgspec.Struct):
        default = type(value)()
        for field in msgspec.structs.fields(value):
            if (item := getattr(value, field.name)) != getattr(default, field.name):
                parts = list(changed_fields(item, f"{prefix}{field.encode_name}."))
                yield prefix + field.encode_name, None if parts else item
                yield from parts


def _small_service(name: str, mode: Json) -> Json:
    template = {"ContainerSpec": {"Image": "busybox:latest"}}
    return {"Name": name, "Labels": {STACK_LABEL: "shop"}, "TaskTemplate": template, "Mode": mode}


def _container(secret_id: str, config_id: str) -> Json:
    file = {"Name": "/run/password", "UID": "7", "GID": "8", "Mode": 0o400}
    return {
        "Image": "busybox:latest",
        "Labels": {"tier": "front"},
        "Command": ["httpd"],
        "Args": ["-f"],
        "Hostname": "web-{{.Task.Slot}}",
        "Env": ["B=2", "A=1"],
        "Dir": "/www",
        "User": "7:8",
        "Groups": ["video", "audio"],
        "TTY": True,
        "OpenStdin": True,
        "ReadOnly": True,
        "Init": True,
        "StopSignal": "SIGQUIT",
        "StopGracePeriod": 3 * SECOND_NS,
        "Secrets": [{"File": file, "SecretID": secret_id, "SecretName": "password"}],
        "Configs": [{"File": {**file, "Name": "/etc/settings"}, "ConfigID": config_id, "ConfigName": "settings"}],
        "Mounts": _mounts(),
        "Healthcheck": {
            "Test": ["CMD", "true"],
            "Interval": 5 * SECOND_NS,
            "Timeout": 2 * SECOND_NS,
            "Retries": 4,
            "StartPeriod": 30 * SECOND_NS,
            "StartInterval": SECOND_NS,
        },
        "Hosts": ["10.0.0.9 db database", "10.0.0.8 cache"],
        "DNSConfig": {
            "Nameservers": ["10.0.0.54", "10.0.0.53"],
            "Search": ["b.example", "a.example"],
            "Options": ["timeout:1", "ndots:2"],
        },
        "CapabilityAdd": ["CAP_SYS_TIME", "CAP_NET_ADMIN"],
        "CapabilityDrop": ["CAP_MKNOD"],
        "Sysctls": {"net.core.somaxconn": "9"},
        "Ulimits": [{"Name": "nproc", "Soft": 9, "Hard": 10}, {"Name": "core", "Soft": 0, "Hard": 0}],
        "OomScoreAdj": 100,
        "Isolation": "default",
        "Privileges": {
            "CredentialSpec": None,
            "NoNewPrivileges": True,
            "Seccomp": {
                "Mode": "custom",
                "Profile": base64.b64encode(b'{"defaultAction":"SCMP_ACT_LOG"}').decode(),
            },
            "AppArmor": {"Mode": "disabled"},
            "SELinuxContext": {
                "Disable": False,
                "User": "system_u",
                "Role": "system_r",
                "Type": "container_t",
                "Level": "s0",
            },
        },
    }


def _mounts() -> list[Json]:
    read_only_bind = {"Type": "bind", "Source": "/srv/www", "ReadOnly": True}
    volume_options = {
        "NoCopy": True,
        "Labels": {"kind": "uploads"},
        "Subpath": "public",
        "DriverConfig": {"Name": "local", "Options": {"type": "tmpfs", "device": "tmpfs"}},
    }
    return [
        {
            **read_only_bind,
            "Target": "/www",
            "Consistency": "cached",
            "BindOptions": {"Propagation": "rslave", "CreateMountpoint": True, "ReadOnlyNonRecursive": True},
        },
        {**read_only_bind, "Target": "/all", "BindOptions": {"ReadOnlyForceRecursive": True}},
        {**read_only_bind, "Target": "/top", "BindOptions": {"NonRecursive": True}},
        {"Type": "volume", "Source": "shop_uploads", "Target": "/uploads", "VolumeOptions": volume_options},
        {
            "Type": "tmpfs",
            "Target": "/scratch",
            "TmpfsOptions": {"SizeBytes": MIB, "Mode": 0o1770, "Options": [["exec"]]},
        },
    ]


def _resources() -> Json:
    generic = [
        {"DiscreteResourceSpec": {"Kind": "ssd", "Value": 1}},
        {"NamedResourceSpec": {"Kind": "gpu", "Value": "first"}},
    ]
    return {
        "Limits": {"NanoCPUs": SECOND_NS, "MemoryBytes": 64 * MIB, "Pids": 50},
        "Reservations": {"NanoCPUs": SECOND_NS // 2, "MemoryBytes": 16 * MIB, "GenericResources": generic},
        "SwapBytes": 0,
        "MemorySwappiness": 0,
    }


def _host_options() -> Json:
    rates = [{"Path": "/dev/sda", "Rate": 1000}]
    return {
        "Devices": [{"PathOnHost": "/dev/fuse", "PathInContainer": "/dev/fuse", "CgroupPermissions": "rw"}],
        "SecurityOpt": ["systempaths=unconfined"],
        "CpusetCpus": "0-1",
        "CpuShares": 512,
        "ShmSizeBytes": 8 * MIB,
        "BlkioWeight": 300,
        "DeviceReadBps": rates,
        "DeviceWriteBps": rates,
        "DeviceReadIops": rates,
        "DeviceWriteIops": rates,
        "MemoryReservationBytes": 32 * MIB,
        "PidMode": "host",
        "IpcMode": "shareable",
        "Bandwidth": {"IngressBps": 10**6, "EgressBps": 10**6},
        "DiskLimitBytes": 100 * MIB,
        "SecretArchives": ["/run/password"],
    }


def _update_config(failure_action: str) -> Json:
    return {
        "Parallelism": 2,
        "Delay": SECOND_NS,
        "FailureAction": failure_action,
        "Monitor": 7 * SECOND_NS,
        "MaxFailureRatio": 0.1,
        "Order": "start-first",
    }
