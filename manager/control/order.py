"""Keeps the order of lists in a service's spec when an update only sorts them differently. Pure."""

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from pyswarm.common.types import ContainerSpec, PortConfig, ServiceSpec

#: A container's lists whose order has no effect, each with a sort key. ``env`` is not among them, as a program
#: sees its order, nor are hosts and DNS settings, which are used in their order.
_UNORDERED: tuple[tuple[str, Callable[[Any], Any]], ...] = (
    ("mounts", lambda mount: mount.target),
    ("secrets", lambda reference: (reference.file.name, reference.secret_id)),
    ("configs", lambda reference: (reference.file.name, reference.config_id)),
    ("ulimits", lambda ulimit: ulimit.name),
    ("capability_add", str),
    ("capability_drop", str),
    ("groups", str),
)


def in_order_of(present: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """Returns ``spec`` with the order of the ``present`` spec restored in the published ports and in the
    container's lists in ``_UNORDERED``, such as mounts. The order of those lists has no effect, and is restored
    only if their items are unchanged.

    Docker's client sorts a service's mounts and ulimits whenever it updates anything, and a changed template
    replaces all tasks. Because the order is restored when a spec is stored, code that compares thousands of
    templates can use plain equality. Networks keep the order of ``spec``, as ports are published on the first
    network.
    """
    template = spec.task_template
    container = _container_in_order_of(present.task_template.container_spec, template.container_spec)
    if container is not template.container_spec:
        spec = replace(spec, task_template=replace(template, container_spec=container))
    before, endpoint = present.endpoint_spec, spec.endpoint_spec
    if before is not None and endpoint is not None and _has_same_items(before.ports, endpoint.ports, _port):
        spec = replace(spec, endpoint_spec=replace(endpoint, ports=before.ports))
    return spec


def _container_in_order_of(present: ContainerSpec, spec: ContainerSpec) -> ContainerSpec:
    kept = {}
    for name, key in _UNORDERED:
        before, after = getattr(present, name), getattr(spec, name)
        if before != after and _has_same_items(before, after, key):
            kept[name] = before
    return replace(spec, **kept) if kept else spec


def _has_same_items(first: tuple[Any, ...], second: tuple[Any, ...], key: Callable[[Any], Any]) -> bool:
    """Returns whether two tuples have the same items, in any order."""
    return sorted(first, key=key) == sorted(second, key=key)


def _port(port: PortConfig) -> tuple[str, int, int, str, str]:
    return port.protocol, port.target_port, port.published_port, port.publish_mode, port.host_ip
