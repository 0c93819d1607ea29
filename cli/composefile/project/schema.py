"""The keys of the Compose specification in long form, and how their values are read.

A service's keys are listed in the order in which ``compose config`` prints them as YAML.
"""

import re
from typing import Any

from pyswarm.cli.composefile.convert.host import CONDITIONS
from pyswarm.cli.composefile.project.kinds import (
    BOOLEAN,
    BYTES,
    COUNT,
    DURATION,
    FILE_MODE,
    HOSTS,
    INTEGER,
    LABELS,
    LIST,
    NONZERO_DURATION,
    NUMBER,
    TEXT,
    VARIABLES,
    Struct,
    kept,
)
from pyswarm.cli.composefile.project.long_forms import DEFAULT_DEPENDENCY
from pyswarm.cli.composefile.syntax import ports
from pyswarm.cli.composefile.syntax.advice import INSTEAD_OF_JOBS
from pyswarm.cli.composefile.syntax.shapes import (
    STRING,
    ConvertedShape,
    Either,
    Field,
    Fields,
    Items,
    MappingOf,
    Scalar,
    Shape,
)
from pyswarm.cli.composefile.syntax.shared import NOTHING, STRINGS, one_of, or_nothing

_PULL_POLICY = re.compile(r"always|never|build|missing|refresh|daily|weekly|every_(?:[0-9]+[wdhms])+")


def _by_name(shape: Shape) -> Shape:
    """Returns a validator (``Shape``) for a mapping from names to values, which reads each value with ``shape``
    and sorts the result by name.
    """
    return ConvertedShape(MappingOf(shape, named=True), lambda found: dict(sorted(found.items())))


def _pull_policy(given: str) -> str:
    policy = "missing" if given == "if_not_present" else given
    if not _PULL_POLICY.fullmatch(policy):
        raise ValueError("must be always, never, missing, build, daily, weekly or an interval such as every_12h")
    return policy


def _without_if_true(key: str, shape: Shape) -> Shape:
    """Returns a validator that reads a mapping with ``shape``, and then drops ``key`` if its value is true.
    Compose prints such a key only when it is false.
    """
    return ConvertedShape(shape, lambda found: {k: v for k, v in found.items() if (k, v) != (key, True)})


def _refuse_jobs(jobs: dict[str, Any]) -> None:
    """Raises ValueError if the file has jobs. Unlike other keys, they are refused while the file is read, because
    a dependency or a command that names a job would otherwise fail first, for an undefined service.
    """
    if jobs:
        raise ValueError(f"not supported in a swarm: {INSTEAD_OF_JOBS}")


def _capitalized(found: dict[str, Any]) -> dict[str, Any]:
    return {key.capitalize(): value for key, value in found.items()}


_COMMAND = kept(Either(LIST, NOTHING))
_FILE_REFERENCES = Items(
    Struct(
        {"source": STRING, "target": STRING, "uid": STRING, "gid": STRING, "mode": FILE_MODE}, required=("source",)
    )
)
_ULIMITS = _by_name(
    Either(
        ConvertedShape(INTEGER, lambda both: both or {}),
        Struct({"soft": INTEGER, "hard": INTEGER}, required=("soft", "hard")),
    )
)

_BUILD = Struct(
    {
        "context": STRING, "dockerfile": STRING, "dockerfile_inline": STRING, "entitlements": LIST,
        "args": VARIABLES, "provenance": TEXT, "sbom": TEXT,
        "ssh": ConvertedShape(LABELS, lambda keys: [f"{k}={path}" if path else k for k, path in keys.items()]),
        "labels": LABELS, "cache_from": LIST, "cache_to": LIST, "no_cache": BOOLEAN, "no_cache_filter": LIST,
        "additional_contexts": MappingOf(STRING), "pull": BOOLEAN, "extra_hosts": HOSTS, "isolation": STRING,
        "network": STRING, "target": STRING, "secrets": _FILE_REFERENCES, "shm_size": BYTES, "tags": LIST,
        "ulimits": _ULIMITS, "platforms": LIST, "privileged": BOOLEAN,
    }
)  # fmt: skip

_HOOK_KEYS: dict[str, Field | Shape] = {
    "command": _COMMAND, "image": STRING, "user": STRING, "privileged": BOOLEAN, "working_dir": STRING,
    "environment": VARIABLES, "per_replica": BOOLEAN,
}  # fmt: skip
_HOOK = Struct(_HOOK_KEYS, defaults={"command": None})
#: This hook may have every key of a container. The other keys are not read, because a swarm refuses the hook.
_PRE_START = Struct(_HOOK_KEYS, defaults={"command": None}, any_other=True)

_WATCH = Struct(
    {
        "path": STRING, "action": one_of("rebuild", "sync", "restart", "sync+restart", "sync+exec"),
        "target": STRING, "exec": _HOOK, "include": LIST, "ignore": LIST, "initial_sync": BOOLEAN,
    },
    required=("path", "action"),
    defaults={"exec": {"command": None}},
)  # fmt: skip

_THROTTLES = Items(ConvertedShape(Struct({"path": STRING, "rate": BYTES}), _capitalized))
_BLKIO = Struct(
    {
        "weight": COUNT,
        "weight_device": Items(ConvertedShape(Struct({"path": STRING, "weight": kept(COUNT)}), _capitalized)),
        "device_read_bps": _THROTTLES,
        "device_read_iops": _THROTTLES,
        "device_write_bps": _THROTTLES,
        "device_write_iops": _THROTTLES,
    }
)


def _device_count(request: dict[str, Any]) -> dict[str, Any]:
    """Returns a request for devices with ``count`` as a number. -1 means all devices, and is the default without
    ``device_ids``. A count of 0 is left out. Raises ValueError.
    """
    if "count" in request and "device_ids" in request:
        raise ValueError("count and device_ids exclude each other")
    count = request.pop("count", "0" if "device_ids" in request else "all").lower()
    if not re.fullmatch(r"all|-1|[0-9]{1,9}", count):
        raise ValueError('count must be a number or "all"')
    if count == "0":
        return request
    return {**request, "count": -1 if count == "all" else int(count)}


_DEVICE_REQUESTS = Items(
    ConvertedShape(
        Struct({"capabilities": LIST, "driver": STRING, "count": TEXT, "device_ids": LIST, "options": LABELS}),
        _device_count,
    )
)

_UPDATE_CONFIG = Struct(
    {
        "parallelism": kept(COUNT), "delay": NONZERO_DURATION, "failure_action": STRING,
        "monitor": NONZERO_DURATION, "max_failure_ratio": NUMBER, "order": one_of("start-first", "stop-first"),
    }
)  # fmt: skip

_GENERIC_RESOURCE = Struct({"discrete_resource_spec": Struct({"kind": STRING, "value": kept(INTEGER)})})
_RESERVATIONS = Struct(
    {"cpus": NUMBER, "memory": BYTES, "devices": _DEVICE_REQUESTS, "generic_resources": Items(_GENERIC_RESOURCE)}
)
_LIMITS = Struct({"cpus": NUMBER, "memory": BYTES, "pids": INTEGER})

_DEPLOY = Struct(
    {
        "mode": STRING,
        "replicas": kept(COUNT),
        "labels": LABELS,
        "update_config": kept(_UPDATE_CONFIG),
        "rollback_config": kept(_UPDATE_CONFIG),
        "resources": Struct({"limits": kept(_LIMITS), "reservations": kept(_RESERVATIONS)}),
        "restart_policy": kept(
            Struct({"condition": STRING, "delay": DURATION, "max_attempts": kept(COUNT), "window": DURATION})
        ),
        "placement": Struct(
            {"constraints": LIST, "preferences": Items(Struct({"spread": STRING})), "max_replicas_per_node": COUNT}
        ),
        "endpoint_mode": STRING,
    },
    defaults={"resources": {}, "placement": {}},
)

_DEPENDENCY = Struct(
    {"condition": one_of(*CONDITIONS), "restart": BOOLEAN, "required": kept(BOOLEAN)}, defaults=DEFAULT_DEPENDENCY
)

_HEALTHCHECK = Struct(
    {
        "test": LIST, "timeout": DURATION, "interval": DURATION, "retries": kept(COUNT), "start_period": DURATION,
        "start_interval": DURATION, "disable": BOOLEAN,
    }
)  # fmt: skip

_ATTACHMENT = Struct(
    {
        "aliases": LIST, "driver_opts": LABELS, "gw_priority": INTEGER, "interface_name": STRING,
        "ipv4_address": STRING, "ipv6_address": STRING, "link_local_ips": LIST, "mac_address": STRING,
        "priority": INTEGER,
    }
)  # fmt: skip

_PORT = Struct(
    {
        "name": STRING, "mode": STRING, "host_ip": Scalar("string", convert=ports.check_address),
        "target": ConvertedShape(INTEGER, ports.check_target), "published": TEXT, "protocol": STRING,
        "app_protocol": STRING,
    },
    required=("target",),
    defaults={"mode": "ingress", "protocol": "tcp"},
)  # fmt: skip

_BIND = Struct(
    {
        "selinux": one_of("z", "Z"),
        "propagation": STRING,
        "create_host_path": kept(BOOLEAN),
        "recursive": one_of("enabled", "disabled", "writable", "readonly"),
    }
)
_MOUNT = Struct(
    {
        "type": one_of("bind", "volume", "tmpfs", "cluster", "npipe", "image"),
        "source": STRING,
        "target": STRING,
        "read_only": BOOLEAN,
        "consistency": STRING,
        "bind": kept(_without_if_true("create_host_path", _BIND)),
        "volume": kept(Struct({"labels": LABELS, "nocopy": BOOLEAN, "subpath": STRING})),
        "tmpfs": kept(Struct({"size": BYTES, "mode": COUNT})),
        "image": kept(Struct({"subpath": STRING})),
    },
    required=("type", "target"),
)

_ENV_FILE = Struct(
    {"path": STRING, "required": kept(BOOLEAN), "format": one_of("raw")},
    required=("path",),
    defaults={"required": True},
)
_DEVICE = Struct({"source": STRING, "target": STRING, "permissions": STRING}, required=("source",))
_PROVIDER = Struct(
    {"type": STRING, "options": MappingOf(Either(ConvertedShape(TEXT, lambda text: [text]), Items(TEXT)))},
    required=("type",),
)

SERVICE = Struct(
    {
        "profiles": LIST, "annotations": LABELS, "attach": kept(BOOLEAN), "build": kept(_BUILD),
        "develop": Either(Struct({"watch": Items(_WATCH)}), NOTHING), "blkio_config": kept(_BLKIO),
        "cap_add": LIST, "cap_drop": LIST, "cgroup_parent": STRING, "cgroup": one_of("host", "private"),
        "cpu_count": COUNT, "cpu_percent": NUMBER, "cpu_period": INTEGER, "cpu_quota": INTEGER,
        "cpu_rt_period": INTEGER, "cpu_rt_runtime": INTEGER, "cpus": NUMBER, "cpuset": STRING,
        "cpu_shares": INTEGER, "command": _COMMAND, "configs": _FILE_REFERENCES, "container_name": STRING,
        "credential_spec": kept(Struct({"config": STRING, "file": STRING, "registry": STRING})),
        "depends_on": _by_name(_DEPENDENCY), "deploy": Either(_DEPLOY, NOTHING), "device_cgroup_rules": STRINGS,
        "devices": Items(_DEVICE),
        "dns": ConvertedShape(LIST, lambda servers: [server for server in servers if server]),
        "dns_opt": LIST, "dns_search": LIST, "domainname": STRING, "entrypoint": _COMMAND, "provider": _PROVIDER,
        "environment": VARIABLES, "env_file": Items(_ENV_FILE), "expose": Items(TEXT), "external_links": STRINGS,
        "extra_hosts": HOSTS, "group_add": Items(TEXT, unique=True), "gpus": _DEVICE_REQUESTS, "hostname": STRING,
        "healthcheck": kept(_HEALTHCHECK), "image": STRING, "init": kept(BOOLEAN), "ipc": STRING,
        "isolation": STRING, "labels": LABELS, "label_file": LIST, "links": LIST,
        "logging": kept(Struct({"driver": STRING, "options": LABELS})),
        "mem_limit": BYTES, "mem_reservation": BYTES, "memswap_limit": BYTES, "mem_swappiness": BYTES,
        "mac_address": STRING,
        "models": _by_name(Either(Struct({"endpoint_var": STRING, "model_var": STRING}), NOTHING)),
        "network_mode": STRING, "networks": _by_name(Either(_ATTACHMENT, NOTHING)), "oom_kill_disable": BOOLEAN,
        "oom_score_adj": INTEGER, "pid": Either(STRING, NOTHING), "pids_limit": INTEGER, "platform": STRING,
        "ports": Items(_PORT), "privileged": BOOLEAN, "pull_policy": Scalar("string", convert=_pull_policy),
        # Compose accepts this key and does nothing with it.
        "pull_refresh_after": ConvertedShape(STRING, lambda _text: None),
        "read_only": BOOLEAN, "restart": STRING, "runtime": STRING, "scale": kept(COUNT),
        "secrets": _FILE_REFERENCES, "security_opt": STRINGS, "shm_size": BYTES, "stdin_open": BOOLEAN,
        "stop_grace_period": DURATION, "stop_signal": STRING, "storage_opt": LABELS, "sysctls": LABELS,
        "tmpfs": LIST, "tty": BOOLEAN, "ulimits": _ULIMITS, "use_api_socket": BOOLEAN, "user": STRING,
        "userns_mode": STRING, "uts": STRING, "volumes": Items(_MOUNT), "volumes_from": STRINGS,
        "working_dir": STRING, "pre_start": Items(_PRE_START), "post_start": Items(_HOOK),
        "pre_stop": Items(_HOOK),
    },
    defaults={"command": None, "entrypoint": None},
)  # fmt: skip

#: A mapping is the older way to name an external object.
_EXTERNAL = Either(BOOLEAN, ConvertedShape(Struct({"name": STRING}), lambda named: named or True))

_POOL = Struct({"subnet": STRING, "gateway": STRING, "ip_range": STRING, "aux_addresses": LABELS})
_NETWORK = Struct(
    {
        "name": STRING, "driver": STRING, "driver_opts": LABELS,
        "ipam": Struct({"driver": STRING, "config": Items(_POOL), "options": LABELS}),
        "external": _EXTERNAL, "internal": BOOLEAN, "attachable": BOOLEAN, "labels": LABELS,
        "enable_ipv4": kept(BOOLEAN), "enable_ipv6": kept(BOOLEAN),
    }
)  # fmt: skip
_VOLUME = Struct(
    {"name": STRING, "driver": STRING, "driver_opts": LABELS, "external": _EXTERNAL, "labels": LABELS}
)
_FILE_OBJECT: dict[str, Shape] = {
    "name": STRING, "file": STRING, "environment": STRING, "external": _EXTERNAL, "labels": LABELS,
    "template_driver": STRING,
}  # fmt: skip
_MODEL = Struct(
    {"name": STRING, "model": STRING, "context_size": COUNT, "runtime_flags": LIST}, required=("model",)
)

FILE = Fields(
    {
        "version": TEXT,
        "name": STRING,
        "jobs": ConvertedShape(or_nothing(MappingOf(Struct({}, any_other=True))), _refuse_jobs),
        "services": _by_name(SERVICE),
        "networks": MappingOf(or_nothing(_NETWORK)),
        "volumes": _by_name(or_nothing(_VOLUME)),
        "secrets": _by_name(Struct({**_FILE_OBJECT, "driver": STRING, "driver_opts": LABELS})),
        "configs": _by_name(Struct({**_FILE_OBJECT, "content": STRING})),
        "models": _by_name(_MODEL),
    },
    extra=0,
)

#: The shapes of ``include`` and ``extends``, which are resolved and removed before ``FILE`` is read.
INCLUDE = Items(Struct({"path": LIST, "env_file": LIST, "project_directory": STRING}, required=("path",)))
EXTENDS = Struct({"service": kept(STRING), "file": STRING}, required=("service",))
