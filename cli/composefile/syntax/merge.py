"""Merges the configurations of several stack files. A later file adds to the earlier files and overrides them.
Pure.
"""

from collections.abc import Callable
from typing import Any

#: A mapping of a loaded stack file or Compose project. Its keys and the types of its values depend on the file's
#: format, and the schema of that format has checked them.
Config = dict[str, Any]

#: Mappings of names to objects, in which a later file's object replaces an earlier one.
_OBJECTS = ("networks", "volumes", "secrets", "configs")
#: Lists that are replaced as a whole.
_WHOLE = ("command", "entrypoint", "test", "aliases")


def _port_key(port: Config) -> tuple[int, int, str]:
    protocol = port.get("protocol", "tcp")
    # Ports without a published number do not conflict, so they are told apart by their target.
    return port.get("published", 0), 0 if "published" in port else port.get("target", 0), protocol


#: Lists in which a later file's item replaces the earlier one with the same key.
_KEYED: dict[str, Callable[[Config], Any]] = {
    "ports": _port_key,
    "secrets": lambda reference: reference.get("source", ""),
    "configs": lambda reference: reference.get("source", ""),
    "volumes": lambda volume: volume.get("target", ""),
}


def merged(configs: list[Config]) -> Config:
    """Returns the configurations merged into one, in which later configurations override earlier
    configurations.
    """
    base, *others = configs
    for other in others:
        base = _merge_two(base, other)
    return base


def _merge_two(base: Config, over: Config) -> Config:
    services = dict(base["services"])
    for name, service in over["services"].items():
        services[name] = _fields(services[name], service) if name in services else service
    objects = {kind: {**base.get(kind, {}), **over.get(kind, {})} for kind in _OBJECTS}
    return {**base, "services": services, **{kind: found for kind, found in objects.items() if found}}


def _fields(base: Config, over: Config) -> Config:
    """Merges two mappings of a service key by key."""
    result = dict(base)
    for key, value in over.items():
        result[key] = _member(key, base[key], value) if key in base else value
    return result


def _member(key: str, base: Any, over: Any) -> Any:
    """Returns the merged value for a ``key`` of a service that both the earlier and the later file have."""
    if key == "logging" and base.get("driver", "") != over.get("driver", base.get("driver", "")):
        return over
    if key == "ulimits":
        return {**base, **over}
    if isinstance(base, dict) and isinstance(over, dict):
        return dict(_fields(base, over))
    if isinstance(base, list) and isinstance(over, list) and key not in _WHOLE:
        return _lists(key, base, over)
    # A network that a later file only names keeps its earlier settings.
    return base if over is None and isinstance(base, dict) else over


def _lists(key: str, base: list[Any], over: list[Any]) -> list[Any]:
    """Merges the lists that two stack files have under a service's ``key``, by concatenating them.

    Four lists differ: a later item replaces an earlier item with the same published port and protocol (``ports``),
    source (``secrets``, ``configs``) or target (``volumes``), and the result is sorted by that value. Ports
    without a published number are compared by their target and protocol. The entries that one file has for a port
    on several addresses stay together.
    """
    key_of = _KEYED.get(key)
    if key_of is None:
        return [*base, *over]
    replaced = set(map(key_of, over))
    kept = [item for item in base if key_of(item) not in replaced]
    found = {(key_of(item), item.get("host_ip", "")): item for item in [*kept, *over]}
    return [found[identity] for identity in sorted(found)]
