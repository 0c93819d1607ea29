"""Good requests, stack files and entries of the data plane's map, from which damaged ones are made."""

import json
from typing import Any

SERVICE: dict[str, Any] = {
    "Name": "web",
    "Labels": {"a": "b"},
    "TaskTemplate": {
        "ContainerSpec": {
            "Image": "nginx:1",
            "Env": ["A=1", "HOST={{.Node.Hostname}}"],
            "Args": ["-c", "x"],
            "Hostname": "{{.Service.Name}}-{{.Task.Slot}}",
            "Hosts": ["10.0.0.1 db"],
            "StopGracePeriod": 5_000_000_000,
            "Mounts": [
                {"Type": "volume", "Source": "data", "Target": "/data", "VolumeOptions": {"Labels": {}}},
                {"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"SizeBytes": 4096, "Mode": 448}},
            ],
            "Secrets": [
                {"File": {"Name": "s", "UID": "0", "GID": "0", "Mode": 292}, "SecretID": "1", "SecretName": "s"}
            ],
            "Healthcheck": {"Test": ["CMD-SHELL", "true"], "Interval": 1_000_000_000, "Retries": 3},
            "DNSConfig": {"Nameservers": ["10.0.0.9"], "Search": ["example.com"], "Options": ["ndots:1"]},
            "Ulimits": [{"Name": "nofile", "Soft": 1, "Hard": 2}],
            "Sysctls": {"net.core.somaxconn": "9"},
        },
        "Resources": {
            "Limits": {"NanoCPUs": 10**9, "MemoryBytes": 2**28},
            "Reservations": {"GenericResources": [{"DiscreteResourceSpec": {"Kind": "gpu", "Value": 1}}]},
        },
        "RestartPolicy": {"Condition": "any", "Delay": 5_000_000_000, "MaxAttempts": 3},
        "Placement": {
            "Constraints": ["node.role==worker", "node.labels.zone in (a, b)"],
            "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}],
        },
        "Networks": [{"Target": "app", "Aliases": ["www"]}],
        "LogDriver": {"Name": "json-file", "Options": {"max-size": "1m"}},
        "Pyswarm": {
            "Devices": [{"PathOnHost": "/dev/null", "PathInContainer": "/dev/null"}],
            "CpusetCpus": "0-3,5",
        },
    },
    "Mode": {"Replicated": {"Replicas": 2}},
    "UpdateConfig": {"Parallelism": 1, "Delay": 1, "FailureAction": "pause", "MaxFailureRatio": 0.5},
    "EndpointSpec": {"Mode": "vip", "Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080}]},
    "Pyswarm": {"DependsOn": [{"Service": "db", "Condition": "healthy"}]},
}
OTHERS: list[dict[str, Any]] = [
    {
        "Name": "app",
        "Driver": "overlay",
        "Attachable": True,
        "Options": {"com.docker.network.driver.mtu": "1400"},
        "IPAM": {"Driver": "default", "Config": [{"Subnet": "10.1.0.0/24", "Gateway": "10.1.0.1"}]},
        "Labels": {},
    },
    {"Name": "token", "Data": "c2VjcmV0", "Labels": {"a": "b"}, "Templating": {"Name": "golang"}},
    {"Role": "worker", "Availability": "drain", "Labels": {"zone": "a"}, "Pyswarm": {"DrainOrder": "start-first"}},
    {
        "Name": "default",
        "Orchestration": {"TaskHistoryRetentionLimit": 5},
        "Dispatcher": {"HeartbeatPeriod": 10**10},
        "CAConfig": {"NodeCertExpiry": 10**16},
        "Raft": {"SnapshotInterval": 10_000},
        "Pyswarm": {"Policy": {"Allowed": ["bind"], "Nodes": {"device": ["node.labels.gpu==yes"]}}},
    },
]
MAP = [
    {"node_id": "n1", "hostname": "h1", "underlay_addr": "10.0.0.1", "mesh_index": 1},
    {"network_id": "n1", "name": "app", "vni": 4097, "subnet": "10.1.0.0/24", "gateway": "10.1.0.1", "mtu": 1450},
    {"service_id": "s1", "name": "web", "networks": [{"network_id": "n1", "vip": "10.1.0.2", "aliases": ["www"]}]},
    {"endpoint_id": "t1", "network_id": "n1", "addr": "10.1.0.3", "mac": "02:42:0a:01:00:03", "node_id": "n1"},
]
STACK: dict[str, Any] = {
    "version": "3.8",
    "x-common": {"a": 1},
    "services": {
        "web": {
            "image": "nginx:${TAG:-1}",
            "ports": ["8080:80", {"target": 81, "published": 82}],
            "environment": {"A": "1"},
            "deploy": {
                "replicas": 2,
                "resources": {"limits": {"memory": "64M", "cpus": "0.5"}},
                "update_config": {"delay": "5s", "parallelism": 1},
                "placement": {"constraints": ["node.role==worker"]},
            },
            "networks": {"app": {"aliases": ["www"]}},
            "volumes": ["data:/data:ro", "./x:/y"],
            "secrets": ["token"],
            "healthcheck": {"test": ["CMD", "true"], "interval": "5s"},
            "command": "sh -c 'x y'",
            "depends_on": ["db"],
        },
        "db": {"image": "postgres", "volumes": [{"type": "volume", "source": "data", "target": "/d"}]},
    },
    "networks": {"app": {"driver": "overlay", "ipam": {"config": [{"subnet": "10.1.0.0/24"}]}}},
    "volumes": {"data": {}},
    "secrets": {"token": {"external": True}},
}
PROJECT: dict[str, Any] = {
    **STACK,
    "services": {
        "db": {"image": "postgres", "restart": "no", "mem_limit": "1g", "ulimits": {"nofile": 5}},
        "base": {"build": {"context": ".", "args": ["A=${SET:+$N}"]}, "cpus": 0.5},
        "web": {
            "extends": "base",
            "container_name": "www",
            "command": "sh -c 'x y'",
            "ports": ["127.0.0.1:8081:80", "90-91:90-91/udp"],
            "links": ["db:sql"],
            "depends_on": {"db": {"condition": "service_completed_successfully"}},
            "env_file": [{"path": "none.env", "required": False}],
            "extra_hosts": ["a=10.0.0.1"],
            "configs": [{"source": "inline", "target": "/c", "mode": "0440"}],
            "volumes": ["data:/data:ro", "/srv:/srv:z", "/anonymous"],
            "tmpfs": "/tmp:size=1m",
        },
        "app": STACK["services"]["web"] | {"volumes": []},
    },
    "configs": {"inline": {"content": "$SET"}},
}

#: An image's configuration file.
IMAGE = json.dumps(
    {
        "architecture": "amd64",
        "os": "linux",
        "created": "2026-01-01T00:00:00.123456789Z",
        "config": {"Env": ["PATH=/bin"], "Cmd": ["sh"], "ExposedPorts": {"80/tcp": {}}, "Labels": {"a": "b"}},
        "rootfs": {"type": "layers", "diff_ids": ["sha256:" + "a" * 64, "sha256:" + "b" * 64]},
        "history": [{"created": "2026-01-01T00:00:00Z", "created_by": "COPY x y", "empty_layer": True}],
    }
).encode()
