"""Invalid specs, as clients send them, with the errors that their users get."""

from typing import Any

_LONG = "v" * 10_000


def _container(**fields: Any) -> dict[str, Any]:
    return {"TaskTemplate": {"ContainerSpec": {"Image": "busybox", **fields}}}


def _template(**fields: Any) -> dict[str, Any]:
    return {"TaskTemplate": {"ContainerSpec": {"Image": "busybox"}, **fields}}


def _mount(kind: str, source: str = "", target: str = "/x", **fields: Any) -> dict[str, Any]:
    return _container(Mounts=[{"Type": kind, "Source": source, "Target": target, **fields}])


def _limits(limits: Any = None, reserved: Any = None, **more: Any) -> dict[str, Any]:
    return _template(Resources={"Limits": limits or {}, "Reservations": reserved or {}, **more})


def _host(**fields: Any) -> dict[str, Any]:
    return _template(Pyswarm=fields)


#: The invalid part of a service, and the error.
BAD_SERVICES: list[tuple[dict[str, Any], str]] = [
    # labels, names
    ({"Name": "wéb"}, "name must be valid as a DNS name component"),
    ({"Labels": {"": "x"}}, "meta: a label must have a name"),
    ({"Labels": {"x": _LONG}}, 'meta: the value of label "x" has 10000 characters, at most 8192 are allowed'),
    (
        {"Labels": {"k" * 300: ""}},
        f'meta: the name of label "{"k" * 32}..." has 300 characters, at most 256 are allowed',
    ),
    (
        {"Labels": {f"k{number}": "v" * 8_000 for number in range(9)}},
        "meta: the labels have 72018 bytes, at most 65536 are allowed",
    ),
    (
        _container(Labels={"x": _LONG}),
        'ContainerSpec: the value of label "x" has 10000 characters, at most 8192 are allowed',
    ),
    (
        _template(Networks=[{"Target": "app", "Aliases": ["tasks.web"]}]),
        'invalid network alias "tasks.web": tasks.NAME are the tasks of service NAME',
    ),
    # modes
    ({"Mode": {"Replicated": {"Replicas": 1}, "Global": {}}}, "must specify only one service mode"),
    (
        {"Mode": {"Replicated": {"Replicas": -1}}},
        "invalid number of replicas -1: Number of replicas must be non-negative",
    ),
    (
        {"Mode": {"Replicated": {"Replicas": 1_000_000}}},
        "invalid number of replicas 1000000: at most 100000 are supported",
    ),
    (
        {"Mode": {"ReplicatedJob": {"MaxConcurrent": -1}}},
        "invalid number of replicas -1: Maximum concurrent jobs must not be negative",
    ),
    (
        {"Mode": {"ReplicatedJob": {"TotalCompletions": -3}}},
        "invalid number of replicas -3: Total completed jobs must not be negative",
    ),
    ({"Mode": {"GlobalJob": {}}, "UpdateConfig": {"Parallelism": 1}}, "Jobs may not have an update config"),
    ({"Mode": {"ReplicatedJob": {}}, "RollbackConfig": {"Parallelism": 1}}, "Jobs may not have an update config"),
    (
        {"Mode": {"Global": {}}, **_template(Placement={"MaxReplicas": 1})},
        "replicas-max-per-node can only be used with replicated or replicated-job mode",
    ),
    ({"RollbackConfig": {"FailureAction": "never"}}, "unrecognized rollback failure action never"),
    ({"UpdateConfig": {"FailureAction": "never"}}, "unrecognized update failure action never"),
    ({"UpdateConfig": {"Delay": -1}}, "TaskSpec: update-delay cannot be negative"),
    (
        {"UpdateConfig": {"MaxFailureRatio": 1.5}},
        "TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1",
    ),
    # start order
    (
        {"Pyswarm": {"DependsOn": [{"Service": "db", "Condition": "soon"}]}},
        'depends-on db: unknown condition "soon": it must be started, healthy or completed',
    ),
    ({"Pyswarm": {"DependsOn": [{"Service": "bad"}]}}, "depends-on: service bad cannot depend on itself"),
    (
        {"Labels": {"pyswarm.update.canary": "10%"}},
        'invalid label pyswarm.update.canary "10%": it must be a number of replicas',
    ),
    ({"Pyswarm": {"ProgressDeadline": -1}}, "update-progress-deadline cannot be negative"),
    ({"Pyswarm": {"VolumePlacement": "x"}}, 'invalid volume placement "x": it must be follow or free'),
    # mounts
    (_mount("volume", target="x"), "invalid mount target, must be an absolute path: x"),
    (_mount("volume", target="/"), "invalid mount target: nothing can be mounted over the container's root"),
    (_mount("bind", "x"), "invalid bind mount source, must be an absolute path: x"),
    (_mount("volume", "/x"), "invalid volume mount source, must not be an absolute path: /x"),
    *(
        (
            _mount("volume", name),
            f'invalid volume name "{name[:200]}": it must have 2 to 255 of the characters a-z, A-Z, 0-9, '
            "_, . and -, the first a letter or a digit; the path of a host directory begins with /",
        )
        for name in ("a/../b", "..", "x", "dätä", "v" * 256)
    ),
    (_mount("tmpfs", "x"), "invalid tmpfs source, source must be empty"),
    (_mount("disk"), "invalid mount type: disk: it must be bind, volume or tmpfs"),
    (_mount("npipe"), "the mount type npipe is not supported by this version of pyswarm"),
    (_mount("bind", "/x", BindOptions={"Propagation": "loud"}), 'invalid MountPropagation: "loud"'),
    (_mount("tmpfs", TmpfsOptions={"SizeBytes": -1}), "invalid tmpfs size -1: it must be 0 (no limit) or more"),
    (
        _mount("volume", BindOptions={"Propagation": "shared"}),
        'invalid mount config for type "volume": it may not have BindOptions',
    ),
    (
        _container(Mounts=[{"Type": "volume", "Target": "/x"}, {"Type": "tmpfs", "Target": "/x/"}]),
        "ContainerSpec: duplicate mount point: /x/",
    ),
    (
        _mount("volume", "{{.Nope}}"),
        "invalid template {{.Nope}} in a mount's source: can't evaluate field Nope in the template; there are "
        ".Service.ID, .Service.Name, .Service.Labels, .Node.ID, .Node.Hostname, .Node.Platform.Architecture, "
        ".Node.Platform.OS, .Task.ID, .Task.Name, .Task.Slot",
    ),
    # the container
    (_container(Hosts=["nonsense"]), 'bad format for add-host: "nonsense"'),
    (_container(Hosts=["10.0.0.300 db"]), 'invalid IP address in add-host: "10.0.0.300"'),
    (_container(DNSConfig={"Nameservers": ["dns"]}), "IP address is not correctly formatted: dns"),
    (_container(DNSConfig={"Search": ["a b"]}), "a b is not a valid domain"),
    (
        _container(Healthcheck={"Test": ["CMD-SHELL", "true"], "Interval": 1000}),
        "ContainerSpec: Interval in HealthConfig cannot be less than 1ms",
    ),
    (_container(Healthcheck={"Retries": -1}), "ContainerSpec: Retries in HealthConfig cannot be negative"),
    (
        _container(Hostname="h" * 65),
        f'invalid host name "{"h" * 65}": it has 65 characters, 64 are allowed',
    ),
    (
        _container(Hostname="h" * 40 + "{{.Task.ID}}"),
        f'invalid host name "{"h" * 40}{"0" * 25}": it has 65 characters, 64 are allowed',
    ),
    (_container(CapabilityAdd=["NET ADMIN"]), 'unknown capability: "NET ADMIN"'),
    (_container(CapabilityAdd=["FOO"]), 'unknown capability: "FOO"'),
    (_container(CapabilityDrop=["CAP_ALL"]), 'unknown capability: "CAP_ALL"'),
    (
        _container(CapabilityAdd=["net_admin", "ALL"], CapabilityDrop=["CAP_NET_ADMIN", "ALL"]),
        "capability CAP_NET_ADMIN cannot be added and dropped at once",
    ),
    (_container(StopSignal="SIGFOO"), "Invalid signal: SIGFOO"),
    (_container(StopSignal="0"), "Invalid signal: 0"),
    (_container(StopSignal="65"), "Invalid signal: 65"),
    (_container(StopSignal="-9"), "Invalid signal: -9"),
    (_container(StopSignal="9" * 5000), f"Invalid signal: {'9' * 200}"),
    (_container(Dir="rel"), "the working directory 'rel' is invalid, it needs to be an absolute path"),
    (_container(Ulimits=[{"Name": "files", "Soft": 1, "Hard": 2}]), "invalid ulimit type: files"),
    (
        _container(Ulimits=[{"Name": "nofile", "Soft": 5, "Hard": 4}]),
        "ulimit soft limit must be less than or equal to hard limit: 5 > 4",
    ),
    (
        _container(Sysctls={"a b": "1"}),
        'invalid sysctl "a b": its name must not be empty or have blanks',
    ),
    (
        _container(OomScoreAdj=2000),
        "invalid oom score adjustment 2000: it must be from -1000 to 1000",
    ),
    (
        _container(Privileges={"SELinuxContext": {"Disable": True, "Type": "t"}}),
        "an SELinux context that is disabled has no user, role, type or level",
    ),
    # resources
    (_limits(None, {"MemoryBytes": 2**60}), f"invalid memory value {2**60}: no node has as much"),
    (_limits({"MemoryBytes": -1}), "invalid memory value -1: Must be at least 4MiB"),
    (_limits(SwapBytes=1), "memory swap provided, but no memory-limit was set"),
    (
        _limits(MemorySwappiness=101),
        "invalid memory swappiness 101: it must be from 0 to 100, or -1 for unset",
    ),
    (
        _limits(None, {"GenericResources": [{"DiscreteResourceSpec": {"Kind": "gpu", "Value": -1}}]}),
        "cannot ask for negative resource gpu",
    ),
    (
        _limits(None, {"GenericResources": [{"NamedResourceSpec": {"Kind": "gpu", "Value": "a b"}}]}),
        "invalid argument for resource gpu=a b",
    ),
    # placement
    (
        _template(Placement={"Constraints": ["node.foo==x"]}),
        'invalid constraint "node.foo==x": there is no key node.foo; the keys are node.id, node.hostname, '
        "node.ip, node.role, node.platform.os, node.platform.arch, node.labels.NAME, engine.labels.NAME",
    ),
    (
        _template(Placement={"Constraints": ["node.role"]}),
        'invalid constraint "node.role": constraint expected one operator from ==, !=, in',
    ),
    (
        _template(Placement={"Constraints": ["node.role in (manager"]}),
        'invalid constraint "node.role in (manager": its parentheses do not match: it must be like KEY in (A, B)',
    ),
    (
        _template(Placement={"Constraints": ["node.role==boss"]}),
        'invalid constraint "node.role==boss": the role of a node is worker or manager',
    ),
    (
        _template(Placement={"Constraints": ["node.role==worker", "node.role!=worker"]}),
        'no node can meet the constraints "node.role==worker" and "node.role!=worker" at once',
    ),
    # the host
    (
        _host(Devices=[{"PathOnHost": "fuse", "PathInContainer": "/dev/fuse"}]),
        'invalid device "fuse": it must be an absolute path',
    ),
    (
        _host(Devices=[{"PathOnHost": "/dev/a", "PathInContainer": "/dev/a", "CgroupPermissions": "rx"}]),
        'invalid device permissions "rx": they must be of r, w and m',
    ),
    (_host(CpusetCpus="0-x"), 'invalid cpuset "0-x": it must be like 0-3,5'),
    (_host(CpusetCpus="0-\u0663"), 'invalid cpuset "0-\u0663": it must be like 0-3,5'),
    (_host(CpusetCpus="3-1"), 'invalid cpuset "3-1": 3-1 begins above its end'),
    (
        _host(Bandwidth={"IngressBps": 7_999}),
        "invalid --limit-ingress 7999: it must be from 8kbit to 32gbit, or 0 for no limit",
    ),
    (
        _host(Bandwidth={"EgressBps": -1}),
        "invalid --limit-egress -1: it must be from 8kbit to 32gbit, or 0 for no limit",
    ),
    (
        _template(Pyswarm={"Bandwidth": {"EgressBps": 10**7}}, Networks=[{"Target": "host"}]),
        "--limit-egress cannot be combined with network host",
    ),
    (_host(CpuShares=1), "invalid cpu shares 1: it must be from 2 to 262144"),
    (_host(ShmSizeBytes=-1), "invalid shm size -1: it must be greater than 0"),
    (_host(BlkioWeight=5), "invalid blkio weight 5: it must be from 10 to 1000"),
    (
        _host(DeviceReadBps=[{"Path": "/dev/sda", "Rate": 0}]),
        "invalid --device-read-bps rate 0: it must be greater than 0",
    ),
    (_host(MemoryReservationBytes=1024), "invalid memory reservation 1024: Must be at least 6MiB"),
    (_host(PidMode="container:x"), 'invalid pid mode "container:x": it must be host'),
    (_host(IpcMode="x"), 'invalid ipc mode "x": it must be host, private or shareable'),
    (
        _host(Privileged=True, SecurityOpt=["seccomp=unconfined"]),
        "--privileged conflicts with --cap-drop and --security-opt",
    ),
    # networks of the engine
    (
        _template(Networks=[{"Target": "host"}, {"Target": "app"}]),
        "network host cannot be combined with other networks",
    ),
    (
        {**_template(Networks=[{"Target": "host"}]), "EndpointSpec": {"Ports": [{"TargetPort": 80}]}},
        "network host cannot be combined with a port published in mode ingress",
    ),
    (
        {**_template(Networks=[{"Target": "none"}]), "EndpointSpec": {"Mode": "dnsrr"}},
        "network none cannot be combined with endpoint mode dnsrr",
    ),
    (
        _template(Networks=[{"Target": "none", "DriverOpts": {"a": "b"}}]),
        "network none takes no driver options",
    ),
]


def whole(part: dict[str, Any]) -> dict[str, Any]:
    """Returns a complete service spec: a minimal valid spec, overridden by ``part``."""
    return {"Name": "bad", **_container(), **part}
