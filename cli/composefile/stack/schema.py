"""The keys of stack files of version 3.0 to 3.13, and how their values are read.

Their order is that in which ``stack config`` prints them.
"""

from pyswarm.cli.composefile.convert.host import CONDITIONS
from pyswarm.cli.composefile.syntax import ports, volumes
from pyswarm.cli.composefile.syntax.scalars import as_text, cast_boolean
from pyswarm.cli.composefile.syntax.shapes import (
    BOOLEAN,
    INTEGER,
    NUMBER,
    STRING,
    ConvertedShape,
    Either,
    Field,
    Fields,
    FormatVersion,
    Items,
    MappingOf,
    Scalar,
    Shape,
)
from pyswarm.cli.composefile.syntax.shared import (
    COMMAND,
    COUNT,
    CPUS,
    DURATION,
    ENVIRONMENT,
    HOSTS,
    LABELS,
    NOTHING,
    OPTIONS,
    SIZE,
    STRING_LIST,
    STRINGS,
    having,
    one_of,
    one_or_more,
    or_nothing,
    ratio,
)
from pyswarm.common.values.plain_options import PLAIN_OPTIONS

NEWEST = FormatVersion(3, 13)
#: The minor versions from which on a file may have keys ``x-...``, at its top level and within objects.
_EXTRA_AT_TOP, _EXTRA_WITHIN = 4, 7

_FILE_REFERENCE = Either(
    ConvertedShape(STRING, lambda source: {"source": source}),
    ConvertedShape(
        Fields(
            {"source": STRING, "target": STRING, "uid": STRING, "gid": STRING, "mode": Field(INTEGER, keep=True)}
        ),
        having("source"),
    ),
)

_BUILD = Either(
    ConvertedShape(STRING, lambda context: {"context": context}),
    Fields(
        {
            "context": STRING, "dockerfile": STRING, "args": ENVIRONMENT, "labels": Field(LABELS, since=3),
            "cache_from": Field(STRING_LIST, since=2), "extra_hosts": Field(HOSTS, since=9),
            "network": Field(STRING, since=4), "target": Field(STRING, since=4),
        },
        any_other=True,
    ),
)  # fmt: skip

_HEALTHCHECK = Fields(
    {
        "test": one_or_more(lambda command: ["CMD-SHELL", command]),
        "timeout": Field(DURATION, keep=True),
        "interval": Field(DURATION, keep=True),
        "retries": Field(INTEGER, keep=True),
        "start_period": Field(DURATION, since=4, keep=True),
        "start_interval": Field(DURATION, since=12, keep=True),
        "disable": BOOLEAN,
    }
)


def _update_config(order_since: int) -> Shape:
    """Returns the validator (``Shape``) for ``update_config`` or ``rollback_config``, whose key ``order`` exists
    from file format 3.``order_since`` on.
    """
    return Fields(
        {
            "parallelism": Field(COUNT, keep=True),
            "delay": DURATION,
            "failure_action": one_of("pause", "continue", "rollback"),
            "monitor": DURATION,
            "max_failure_ratio": ConvertedShape(NUMBER, ratio),
            "order": Field(one_of("start-first", "stop-first"), since=order_since),
        }
    )


_RESERVATIONS = Fields(
    {
        "cpus": CPUS,
        "memory": SIZE,
        "generic_resources": Field(
            Items(Fields({"discrete_resource_spec": Fields({"kind": STRING, "value": INTEGER})})), since=5
        ),
    }
)

_DEPLOY = Fields(
    {
        "mode": one_of("replicated", "global", "replicated-job", "global-job"),
        "replicas": Field(COUNT, keep=True),
        "labels": LABELS,
        "update_config": Field(_update_config(4), keep=True),
        "rollback_config": Field(_update_config(7), since=7, keep=True),
        "resources": Fields(
            {
                "limits": Field(Fields({"cpus": CPUS, "memory": SIZE, "pids": Field(COUNT, since=9)}), keep=True),
                "reservations": Field(_RESERVATIONS, keep=True),
            }
        ),
        "restart_policy": Field(
            Fields(
                {
                    "condition": one_of("none", "on-failure", "any"),
                    "delay": Field(DURATION, keep=True),
                    "max_attempts": Field(COUNT, keep=True),
                    "window": Field(DURATION, keep=True),
                }
            ),
            keep=True,
        ),
        "placement": Fields(
            {
                "constraints": Items(STRING),
                "preferences": Field(Items(Fields({"spread": STRING})), since=3),
                "max_replicas_per_node": Field(COUNT, since=8),
            }
        ),
        "endpoint_mode": Field(STRING, since=2),
    }
)


def _named_none(names: list[str]) -> dict[str, None]:
    return dict.fromkeys(sorted(names))


_NETWORKS_OF_SERVICE = Either(
    ConvertedShape(STRINGS, _named_none),
    ConvertedShape(
        MappingOf(
            Either(
                Fields(
                    {
                        "aliases": STRINGS,
                        "driver_opts": Field(OPTIONS, since=13),
                        "ipv4_address": STRING,
                        "ipv6_address": STRING,
                    }
                ),
                NOTHING,
            ),
            named=True,
        ),
        lambda given: dict(sorted(given.items())),
    ),
)

_PORT = Either(
    ConvertedShape(Scalar("number", "string"), ports.from_short),
    ConvertedShape(
        Fields(
            {
                "mode": Field(one_of("ingress", "host"), since=2),
                "host_ip": Field(Scalar("string", convert=ports.check_address), since=2),
                "target": Field(Scalar("integer", convert=ports.check_target), since=2),
                "published": Field(Scalar("integer", convert=ports.check_port), since=2),
                "protocol": Field(one_of("tcp", "udp", "sctp"), since=2),
            }
        ),
        lambda port: [having("target")(port)],
    ),
)

_ULIMIT = Either(
    ConvertedShape(INTEGER, lambda both: {"single": both} if both else {}),
    Fields({"soft": INTEGER, "hard": INTEGER}),
)

#: A boolean that may also be written as ``yes`` or in quotes. Docker does not check this key of Compose, so
#: existing files have these forms.
_SWITCH = Scalar("boolean", "string", convert=lambda given: cast_boolean(as_text(given)))
_VOLUME_OF_SERVICE = Either(
    ConvertedShape(STRING, volumes.from_short),
    Fields(
        {
            "type": Field(STRING, since=2),
            "source": Field(STRING, since=2),
            "target": Field(STRING, since=2),
            "read_only": Field(BOOLEAN, since=2),
            "consistency": Field(STRING, since=2),
            # Docker ignores other keys here, such as Compose's selinux.
            "bind": Field(
                Fields({"propagation": STRING, "create_host_path": _SWITCH}, any_other=True), since=2, keep=True
            ),
            "volume": Field(Fields({"nocopy": BOOLEAN, "subpath": STRING}), since=2, keep=True),
            "tmpfs": Field(Fields({"size": COUNT}, any_other=True), since=6, keep=True),
        }
    ),
)

#: A list of names or, as in newer formats, a condition for each of them.
_DEPENDS_ON = Either(STRINGS, MappingOf(Fields({"condition": one_of(*CONDITIONS)}), named=True))

_PLAIN_SHAPES: dict[str, Shape] = {
    "switch": BOOLEAN,
    "int": INTEGER,
    "bytes": ConvertedShape(Scalar("number", "string"), as_text),
    "text": STRING,
}


def _with_plain_options(fields: dict[str, Field | Shape]) -> dict[str, Field | Shape]:
    """Returns the schema of a service's keys with the single-valued options of ``PLAIN_OPTIONS`` added, such as
    ``privileged`` and ``shm_size``. Each goes before the first key that follows it in the alphabet.
    """
    items = list(fields.items())
    for option in PLAIN_OPTIONS:
        if (key := option.compose) is not None:
            shape = _PLAIN_SHAPES[option.kind]
            index = next((i for i, (name, _) in enumerate(items) if name > key.name), len(items))
            items.insert(
                index, (key.name, Field(Scalar(*shape.kinds, "empty") if key.nullable else shape, key.since))
            )
    return dict(items)


_SERVICE_KEYS: dict[str, Field | Shape] = {
    "build": _BUILD,
    "cap_add": STRINGS,
    "cap_drop": STRINGS,
    "cgroupns_mode": Field(STRING, since=9),
    "cgroup_parent": STRING,
    "command": COMMAND,
    "configs": Field(Items(_FILE_REFERENCE), since=3),
    "container_name": STRING,
    "credential_spec": Field(
        Fields({"config": Field(STRING, since=8), "file": STRING, "registry": STRING}), since=3
    ),
    "depends_on": _DEPENDS_ON,
    "deploy": or_nothing(_DEPLOY),
    "devices": STRINGS,
    "dns": STRING_LIST,
    "dns_search": STRING_LIST,
    "domainname": STRING,
    "entrypoint": Field(COMMAND, keep=True),
    "environment": ENVIRONMENT,
    "env_file": STRING_LIST,
    "expose": Items(ConvertedShape(Scalar("string", "number"), as_text), unique=True),
    "external_links": STRINGS,
    "extra_hosts": HOSTS,
    "hostname": STRING,
    "healthcheck": Field(_HEALTHCHECK, keep=True),
    "image": STRING,
    "init": Field(BOOLEAN, since=7, keep=True),
    "isolation": Field(STRING, since=5),
    "labels": LABELS,
    "links": STRINGS,
    "logging": Field(
        Fields(
            {
                "driver": STRING,
                "options": ConvertedShape(
                    MappingOf(Scalar("string", "number", "empty")),
                    lambda given: {k: "" if given[k] is None else as_text(given[k]) for k in sorted(given)},
                ),
            }
        ),
        keep=True,
    ),
    "mac_address": STRING,
    "network_mode": STRING,
    "networks": _NETWORKS_OF_SERVICE,
    "ports": Items(_PORT, flat=True),
    "read_only": BOOLEAN,
    "restart": STRING,
    "secrets": Field(Items(_FILE_REFERENCE), since=1),
    "security_opt": STRINGS,
    "stdin_open": BOOLEAN,
    "stop_grace_period": Field(DURATION, keep=True),
    "stop_signal": STRING,
    "storage_opt": Fields({"size": _PLAIN_SHAPES["bytes"]}),
    "sysctls": LABELS,
    "tmpfs": STRING_LIST,
    "tty": BOOLEAN,
    "ulimits": ConvertedShape(MappingOf(_ULIMIT), lambda given: dict(sorted(given.items()))),
    "user": STRING,
    "userns_mode": STRING,
    "volumes": Items(_VOLUME_OF_SERVICE),
    "working_dir": STRING,
}
SERVICE = Fields(_with_plain_options(_SERVICE_KEYS), extra=_EXTRA_WITHIN)

_EXTERNAL = Either(
    ConvertedShape(BOOLEAN, lambda external: {"external": external}),
    ConvertedShape(Fields({"name": STRING}), lambda named: {"external": True, **named}),
)

_NETWORK = Fields(
    {
        "name": Field(STRING, since=5),
        "driver": STRING,
        "driver_opts": OPTIONS,
        "ipam": Fields({"driver": STRING, "config": Items(Fields({"subnet": STRING}))}),
        "external": _EXTERNAL,
        "internal": BOOLEAN,
        "attachable": Field(BOOLEAN, since=2),
        "labels": LABELS,
    },
    extra=_EXTRA_WITHIN,
)

_VOLUME = Fields(
    {
        "name": Field(STRING, since=4),
        "driver": STRING,
        "driver_opts": OPTIONS,
        "external": _EXTERNAL,
        "labels": LABELS,
    },
    extra=_EXTRA_WITHIN,
)


def _file_object(of_secret: bool) -> Shape:
    """Returns the validator (``Shape``) for the definition of a top-level secret, or of a config if ``of_secret``
    is false.
    """
    fields: dict[str, Field | Shape] = {
        "name": Field(STRING, since=5),
        "file": STRING,
        "external": _EXTERNAL,
        "labels": LABELS,
    }
    if of_secret:
        fields |= {"driver": Field(STRING, since=8), "driver_opts": Field(OPTIONS, since=8)}
    return Fields({**fields, "template_driver": Field(STRING, since=8)}, extra=_EXTRA_WITHIN)


FILE = Fields(
    {
        "version": STRING,
        "services": Field(MappingOf(SERVICE, named=True), keep=True),
        "networks": MappingOf(or_nothing(_NETWORK), named=True),
        "volumes": MappingOf(or_nothing(_VOLUME), named=True),
        "secrets": Field(MappingOf(_file_object(of_secret=True), named=True), since=1),
        "configs": Field(MappingOf(_file_object(of_secret=False), named=True), since=3),
    },
    extra=_EXTRA_AT_TOP,
)
