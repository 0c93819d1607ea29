"""The networks, secrets, configs and services that both swarms are sent, by name, in the JSON of the API.

Each kind has an object with only the required fields, objects with empty fields, and objects with every field.
"""

import base64
from collections.abc import Mapping
from typing import Any

from support.every_option import MIB, SECOND_NS, every_option

Json = dict[str, Any]
_IMAGE = "busybox:latest"
_LABELS = {"tier": "front", "empty": ""}
_DATA = base64.b64encode(b"{{.Service.Name}}\n").decode()
NO_REPLICAS = {"Replicated": {"Replicas": 0}}

NETWORKS: dict[str, Json] = {
    "minimal": {"Driver": "overlay"},
    "empty": {
        "Driver": "overlay",
        "Scope": "",
        "EnableIPv6": False,
        "IPAM": {"Driver": "", "Options": {}, "Config": []},
        "Internal": False,
        "Attachable": False,
        "Ingress": False,
        "ConfigOnly": False,
        "ConfigFrom": None,
        "Options": {},
        "Labels": {},
    },
    "subnet": {"Driver": "overlay", "IPAM": {"Driver": "default", "Config": [{"Subnet": "10.61.0.0/24"}]}},
    "full": {
        "Driver": "overlay",
        "Scope": "swarm",
        "EnableIPv4": True,
        "IPAM": {
            "Driver": "default",
            "Config": [
                {
                    "Subnet": "10.62.0.0/24",
                    "IPRange": "10.62.0.128/25",
                    "Gateway": "10.62.0.254",
                    "AuxiliaryAddresses": {"router": "10.62.0.5"},
                }
            ],
        },
        "Internal": True,
        "Attachable": True,
        "Options": {"com.docker.network.driver.mtu": "1300", "encrypted": ""},
        "Labels": _LABELS,
    },
}


def _files(full_name: str) -> dict[str, Json]:
    """Returns the secrets or the configs."""
    return {
        "minimal": {"Data": _DATA},
        "empty": {"Data": _DATA, "Labels": {}, "Templating": None},
        full_name: {"Data": _DATA, "Labels": _LABELS, "Templating": {"Name": "golang", "Options": {}}},
    }


#: The full secret and config have the names that ``every_option`` uses.
SECRETS = _files("password")
CONFIGS = _files("settings")
#: The specs for updates of a swarm's only node, and of the swarm itself.
NODES: dict[str, Json] = {
    name: {"Role": "manager", "Availability": name, "Labels": _LABELS} for name in ("active", "pause", "drain")
}
SWARMS: dict[str, Json] = {
    f"history-{limit}": {
        "Name": "default",
        "Orchestration": {"TaskHistoryRetentionLimit": limit},
        "Raft": {
            "SnapshotInterval": 2000 * limit,
            "KeepOldSnapshots": 0,
            "LogEntriesForSlowFollowers": 500,
            "ElectionTick": 10,
            "HeartbeatTick": 1,
        },
        "Dispatcher": {"HeartbeatPeriod": limit * SECOND_NS},
        "CAConfig": {"NodeCertExpiry": 90 * 24 * 3600 * SECOND_NS},
        "TaskDefaults": {},
        "EncryptionConfig": {"AutoLockManagers": False},
    }
    for limit in (5, 6)
}
VOLUME: Json = {"Driver": "local", "DriverOpts": {"type": "tmpfs", "device": "tmpfs"}, "Labels": _LABELS}
CONTAINER: Json = {
    "Image": _IMAGE,
    "Hostname": "alone",
    "Cmd": ["true"],
    "Env": ["A=1"],
    "Labels": _LABELS,
    "HostConfig": {"NetworkMode": "none", "ReadonlyRootfs": True, "RestartPolicy": {"Name": "on-failure"}},
}
_ADDRESSES = {"ListenAddr": "127.0.0.1:2377", "AdvertiseAddr": "127.0.0.1", "Availability": "active"}
#: The requests ``/swarm/NAME`` that an unlocked manager reads and then declines, so that they change nothing.
DECLINED: dict[str, Json] = {
    "init": {**_ADDRESSES, "ForceNewCluster": False, "SubnetSize": 24, "Spec": SWARMS["history-5"]},
    "join": {**_ADDRESSES, "RemoteAddrs": ["127.0.0.1:2377"], "JoinToken": "SWMTKN-1-none"},
    "unlock": {"UnlockKey": "SWMKEY-1-none"},
}


def services(ids: Mapping[str, str]) -> dict[str, Json]:
    """Returns the services. ``ids`` has the IDs of the other objects, under keys such as ``networks/full``."""
    secret = {"SecretID": ids["secrets/minimal"], "SecretName": "minimal"}
    config = {"ConfigID": ids["configs/minimal"], "ConfigName": "minimal"}
    found = {
        "minimal": {"TaskTemplate": {"ContainerSpec": {"Image": _IMAGE}}},
        "empty-objects": _empty_objects(),
        "zeros": _zeros(),
        "nulls": _service(
            {"Labels": None, "Env": None, "Init": None, "Healthcheck": None, "Privileges": None},
            {"Resources": None, "RestartPolicy": None, "Placement": None, "Networks": None, "LogDriver": None},
            Labels=None,
            UpdateConfig=None,
            EndpointSpec=None,
        ),
        "from-cli": _service(
            {"Init": False, "DNSConfig": {}},
            {"Resources": {"Limits": {"MemoryBytes": 64 * MIB}, "Reservations": {}}, "Placement": {}},
            EndpointSpec={"Mode": "vip"},
        ),
        "limits": _service({}, {"Resources": {"Limits": {"MemoryBytes": 64 * MIB}}}),
        "reservations": _service({}, {"Resources": {"Reservations": {"MemoryBytes": 16 * MIB}}}),
        "partial": _service(
            {
                "Privileges": {"SELinuxContext": {"Level": "s0"}},
                "Healthcheck": {"Test": ["NONE"]},
                "DNSConfig": {"Search": ["a.example"]},
            },
            {"RestartPolicy": {"Delay": SECOND_NS}, "LogDriver": {"Name": "local"}},
            UpdateConfig={"Parallelism": 2},
            RollbackConfig={"Order": "start-first"},
        ),
        "files": _service(
            {
                "Secrets": [{**secret, "File": {"Name": "key"}}],
                "Configs": [{**config, "File": {"Name": "/conf", "UID": "", "GID": "", "Mode": 0}}],
            }
        ),
        "mounts": _service(
            {
                "Mounts": [
                    {"Type": "volume", "Target": "/anonymous"},
                    {"Type": "volume", "Source": "first", "Target": "/a", "VolumeOptions": {}},
                    {"Type": "volume", "Source": "second", "Target": "/b", "VolumeOptions": {"DriverConfig": {}}},
                    {"Type": "bind", "Source": "/srv", "Target": "/c", "BindOptions": {}},
                    {"Type": "tmpfs", "Target": "/d", "TmpfsOptions": {}},
                ]
            }
        ),
        "ports": _service(
            EndpointSpec={
                "Ports": [{"TargetPort": 80}, {"TargetPort": 53, "PublishedPort": 53, "Protocol": "udp"}]
            }
        ),
        "spellings": _service(
            {"Image": "busybox", "CapabilityAdd": ["net_admin", "NET_ADMIN"], "StopSignal": "QUIT", "Env": ["A"]},
            {"Placement": {"Constraints": ["node.role!=worker"]}},
            UpdateConfig={"MaxFailureRatio": 1, "Monitor": 5 * SECOND_NS},
        ),
        "network-by-name": _service({}, {"Networks": [{"Target": "minimal"}]}),
        "host-network": _service({}, {"Networks": [{"Target": "host"}]}),
        "default-replicas": _service(Mode={"Replicated": {}}),
        "default-job": _service(Mode={"ReplicatedJob": {}}),
    }
    for spec in every_option(ids["networks/subnet"], ids["secrets/password"], ids["configs/settings"]):
        found[spec["Name"]] = _without_extensions(spec)
    found["shop_web"]["Mode"] = NO_REPLICAS
    del found["shop_sidecar"]  # without pyswarm's own options, it has no further field
    return found


def _service(container: Json | None = None, template: Json | None = None, **fields: Any) -> Json:
    whole_template = {"ContainerSpec": {"Image": _IMAGE, **(container or {})}, **(template or {})}
    return {"TaskTemplate": whole_template, "Mode": NO_REPLICAS, **fields}


def _empty_objects() -> Json:
    lists = ("Command", "Args", "Env", "Groups", "Mounts", "Hosts", "Secrets", "Configs", "Ulimits")
    objects = ("Labels", "Privileges", "Healthcheck", "DNSConfig", "Sysctls")
    return _service(
        {name: [] for name in lists} | {name: {} for name in objects},
        {"Resources": {}, "RestartPolicy": {}, "Placement": {}, "Networks": [], "LogDriver": {}},
        Labels={},
        UpdateConfig={},
        RollbackConfig={},
        EndpointSpec={},
    )


def _zeros() -> Json:
    update = {"Parallelism": 0, "Delay": 0, "FailureAction": "", "Monitor": 0, "MaxFailureRatio": 0, "Order": ""}
    container = {
        "Hostname": "",
        "TTY": False,
        "Init": False,
        "StopGracePeriod": 0,
        "Isolation": "",
        "OomScoreAdj": 0,
        "Healthcheck": {"Test": [], "Interval": 0, "Timeout": 0, "Retries": 0, "StartPeriod": 0},
        "Privileges": {"CredentialSpec": None, "SELinuxContext": None, "NoNewPrivileges": False},
    }
    template = {
        "Resources": {"Limits": {"NanoCPUs": 0, "Pids": 0}, "Reservations": {"MemoryBytes": 0}},
        "RestartPolicy": {"Condition": "", "Delay": 0, "MaxAttempts": 0, "Window": 0},
        "Placement": {"Constraints": [], "MaxReplicas": 0},
        "ForceUpdate": 0,
        "Runtime": "",
    }
    endpoint = {"Mode": "", "Ports": []}
    return _service(container, template, UpdateConfig=update, RollbackConfig=update, EndpointSpec=endpoint)


def _without_extensions(spec: Json) -> Json:
    """Returns a spec without what Docker Engine 28 does not have: pyswarm's own options, and the swap limits."""
    spec.pop("Pyswarm", None)
    spec["TaskTemplate"].pop("Pyswarm", None)
    for name in ("SwapBytes", "MemorySwappiness"):
        spec["TaskTemplate"].get("Resources", {}).pop(name, None)
    if ports := spec.get("EndpointSpec", {}).get("Ports"):
        ports[:] = [port for port in ports if "HostIP" not in port]
    return spec
