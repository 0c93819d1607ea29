"""The client's types of the API's objects have the keys that the gateway shows or accepts, and no others."""

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from types import SimpleNamespace, UnionType
from typing import Any, get_args, get_origin, get_type_hints, is_typeddict
from unittest.mock import AsyncMock

import msgspec
from msgspec import inspect
from msgspec.structs import replace

from pyswarm.cli.api.types import objects, specs
from pyswarm.cli.specs.lists import OPTIONS
from pyswarm.common import types as stored
from pyswarm.common.causes import TaskCause
from pyswarm.common.compatibility.node_formats import PLUGIN_TYPE
from pyswarm.common.docker.labels import PUBLIC_ADDR_LABEL, STACK_LABEL
from pyswarm.common.docker.secret_versions import version_id
from pyswarm.common.types.copies import TrashEntry
from pyswarm.common.types.refusals import Refusal
from pyswarm.common.types.status import ServiceReplicas
from pyswarm.common.types.volume import VolumeInfo
from pyswarm.common.values.plain_options import PLAIN_OPTIONS
from pyswarm.gateway.docker_json import service_views, views
from pyswarm.gateway.docker_json.certificates import _tls_info
from pyswarm.gateway.docker_json.fields import convert
from pyswarm.gateway.docker_json.specs import new_root, read_network
from pyswarm.gateway.docker_json.volumes import trash_json, volume_json
from pyswarm.gateway.routes.extensions import _NetworkUpdateBody
from pyswarm.gateway.routes.system import _swarm_info

SCALARS = {
    inspect.StrType: "x",
    inspect.IntType: 2,
    inspect.FloatType: 0.5,
    inspect.BoolType: True,
    inspect.BytesType: b"x",
    inspect.DateTimeType: datetime(2026, 1, 1, tzinfo=UTC),
}


def filled(cls: type, **fields: Any) -> Any:
    """An object with a value in every field, so that its view leaves nothing out."""

    def value(kind: inspect.Type) -> Any:
        match kind:
            case inspect.StructType() | inspect.DataclassType():
                return kind.cls(**{field.name: value(field.type) for field in kind.fields})
            case inspect.UnionType():
                return value(kind.types[0])
            case inspect.CollectionType():
                return (value(kind.item_type),)
            case inspect.DictType():
                return {value(kind.key_type): value(kind.value_type)}
            case inspect.EnumType():
                return list(kind.cls)[-1]
            case inspect.LiteralType():
                return kind.values[-1]
        return SCALARS[type(kind)]

    return replace(value(inspect.type_info(cls)), **fields)


def services() -> Iterator[views.Json]:
    service = filled(stored.Service)
    container = replace(
        service.spec.task_template.container_spec,
        secrets=(filled(stored.SecretReference, secret_id=version_id("x", 2)),),
        configs=(filled(stored.ConfigReference, config_id=version_id("x", 2)),),
    )
    template = replace(service.spec.task_template, container_spec=container)
    status = service_views.service_status(filled(stored.ServiceStatus))
    for field in msgspec.structs.fields(stored.ServiceMode):
        mode = stored.ServiceMode(**{field.name: getattr(service.spec.mode, field.name)})
        spec = replace(service.spec, mode=mode, task_template=template)
        yield service_views.service(replace(service, spec=spec), status, True, filled(ServiceReplicas))
        # A stopped job has no next run.
        yield service_views.service(replace(service, spec=spec, stopped=None), status, defaults=True)


def nodes() -> Iterator[views.Json]:
    node = filled(stored.Node, spec=filled(stored.NodeSpec, labels={PUBLIC_ADDR_LABEL: "203.0.113.1"}))
    tls_info = _tls_info([], b"")
    yield views.node(node, tls_info)
    certificate = stored.PluginDescription(type=PLUGIN_TYPE, name="locked-certificate/x")
    locked = replace(
        node,
        description=stored.NodeDescription(engine=stored.EngineDescription(plugins=(certificate,))),
        status=stored.NodeStatus(state=stored.NodeState.READY),
        manager_status=stored.ManagerStatus(),
    )
    yield views.node(locked, tls_info)


def swarm_info() -> views.Json:
    control = AsyncMock()
    control.get_cluster.return_value = stored.Cluster(id="x")
    control.list_nodes.return_value = [filled(stored.Node)]
    backend = SimpleNamespace(control=AsyncMock(return_value=SimpleNamespace(reading=lambda **_options: control)))
    node = SimpleNamespace(
        node_id="x", addr="x", local_state="active", is_manager=True, error="", manager_addrs=(), has_session=True
    )
    return asyncio.run(_swarm_info(backend, node, stale=False))


def accepted() -> Iterator[tuple[type, views.Json]]:
    """Requests with the keys that no view has. The gateway refuses or names a key that it does not know."""
    network = {
        "Name": "x", "CheckDuplicate": True, "Driver": "overlay", "Internal": True, "Attachable": True,
        "Ingress": True, "IPAM": {"Driver": "default"}, "Options": {"x": "x"}, "Labels": {"x": "x"},
    }  # fmt: skip
    assert read_network(network).warnings == []
    yield objects.NetworkSpec, network
    update = {"Isolate": "on", "Shared": ["x"], "SharedAdd": ["x"], "SharedRm": ["x"]}
    assert convert(update, _NetworkUpdateBody, "network update").shared == ("x",)
    yield objects.NetworkUpdate, update
    swarm = {"CAConfig": {"SigningCACert": "x", "SigningCAKey": "y"}}
    assert new_root(swarm) == (b"x", b"y")
    yield objects.SwarmSpec, swarm


def shown() -> Iterator[tuple[type, views.Json]]:
    """Views that together have every key, each with the client's type for it."""
    network, history = filled(stored.Network), filled(stored.FileHistory)
    secret = filled(stored.Secret, spec=filled(stored.SecretSpec, labels={STACK_LABEL: "x"}), deployed_with="")
    yield from ((objects.Service, view) for view in services())
    yield from ((objects.Node, view) for view in nodes())
    yield objects.Task, service_views.task(filled(stored.Task), {"x": network})
    unplaced = stored.TaskStatus().with_error("x", TaskCause.NO_SUITABLE_NODE)
    stranded = filled(stored.Task, node_id="", desired_state=stored.TaskState.RUNNING, status=unplaced)
    yield objects.Task, service_views.task(stranded, {"x": network})
    yield objects.Swarm, views.swarm(filled(stored.Cluster), {})
    yield objects.SwarmInfo, swarm_info()
    yield objects.Network, views.network(network, {}, [])
    yield objects.Refusal, msgspec.to_builtins(filled(Refusal))
    yield objects.VolumeList, {"Volumes": [volume_json(filled(VolumeInfo, display_name="y"))], "Warnings": []}
    yield objects.TrashEntry, trash_json(filled(TrashEntry))
    yield objects.SecretOrConfig, views.secret(secret, history)
    yield objects.SecretOrConfig, views.config(filled(stored.Config), history)


def keys_in(value: Any, hint: Any) -> Iterator[str]:
    """The keys in a JSON value as ``Type.Key``. Asserts that the values have their declared types."""
    if isinstance(hint, UnionType):
        yield from keys_in(value, get_args(hint)[value is None])
    elif is_typeddict(hint):
        hints = get_type_hints(hint)
        for key, inner in value.items():
            yield f"{hint.__name__}.{key}"
            yield from keys_in(inner, hints.get(key, object))
    else:
        assert isinstance(value, get_origin(hint) or hint)
        for inner in (value.values() if isinstance(value, dict) else value) if get_args(hint) else ():
            yield from keys_in(inner, get_args(hint)[-1])


def test_the_types_have_the_keys_of_the_gateways_json() -> None:
    declared = {
        f"{name}.{key}"
        for name, hint in (vars(objects) | vars(specs)).items()
        if is_typeddict(hint) and hint is not objects.Stored
        for key in get_type_hints(hint)
    }
    produced = {
        key
        for hint, view in (*shown(), *accepted())
        for key in keys_in(msgspec.json.decode(msgspec.json.encode(view)), hint)
    }
    assert declared == produced


def test_the_paths_in_the_tables_of_options_lead_to_keys_of_the_types() -> None:
    """mypy cannot follow these paths."""
    paths = [option.path for option in OPTIONS] + [("TaskTemplate", *option.api_path) for option in PLAIN_OPTIONS]
    for path in paths:
        hint = specs.ServiceSpec
        for key in path:
            assert key in get_type_hints(hint), path
            hint = get_type_hints(hint)[key]


def test_only_a_takeover_loads_the_types() -> None:
    """A takeover decodes its records with the types. Other commands would only start more slowly."""
    program = """
import importlib, pkgutil, sys
import pyswarm.cli
for module in pkgutil.walk_packages(pyswarm.cli.__path__, "pyswarm.cli."):
    if ".api.types" not in module.name and ".provision.takeover" not in module.name:
        importlib.import_module(module.name)
print(*sys.modules)
"""
    loaded = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True
    ).stdout.split()
    assert "pyswarm.cli.tasks.states" in loaded
    assert [name for name in loaded if name.startswith("pyswarm.cli.api.types.")] == []
