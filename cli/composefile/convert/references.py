"""Checks that the networks, volumes, secrets and configs that a stack's services use are defined, and that
services do not depend on themselves. Pure.
"""

from collections.abc import Iterator
from graphlib import CycleError, TopologicalSorter

from pyswarm.cli.composefile.syntax.value import ComposeError, Value, member

#: Every stack has this network without defining it.
DEFAULT_NETWORK = "default"


def check(files: list[Value]) -> None:
    """Raises ComposeError for a network, volume, secret or config that a service uses and no file of the stack
    defines, and for a cycle in ``depends_on``.
    """
    defined = {kind: _defined_names(files, kind) for kind in ("networks", "volumes", "secrets", "configs")}
    defined["networks"].add(DEFAULT_NETWORK)
    dependencies: dict[str, list[tuple[str, Value, str]]] = {}
    for path, service, name in _services(files):
        for kind, names in defined.items():
            for used, where, key in _used(service, kind, member(path, kind)):
                if used not in names:
                    raise ComposeError(where, key, f'undefined {kind.removesuffix("s")} "{used}"')
        dependencies.setdefault(name, []).extend(_used(service, "depends_on", member(path, "depends_on")))
    _check_cycles(dependencies)


def _defined_names(files: list[Value], kind: str) -> set[str]:
    """Returns the names that the files define under the top-level key ``kind``."""
    names: set[str] = set()
    for file in files:
        if (objects := file.get(kind)) is not None:
            names.update(name for name, _ in objects.items())
    return names


def _services(files: list[Value]) -> Iterator[tuple[str, Value, str]]:
    """Yields the dotted path (``services.NAME``), the definition and the name of each service in each file."""
    for file in files:
        if (services := file.get("services")) is not None:
            for name, service in services.items():
                yield member("services", name), service, name


def _used(service: Value, kind: str, path: str) -> list[tuple[str, Value, str]]:
    """Returns the names that the service lists under its key ``kind``, each with its position and dotted path. Of
    ``volumes``, only named volumes count.
    """
    found = service.get(kind)
    if found is None:
        return []
    if isinstance(found.data, dict):
        return [(name, where, member(path, name)) for name, where in found.items()]
    used: list[tuple[str, Value, str]] = []
    for number, item in enumerate(found.data or []):
        source = item.get("source") or item
        if kind == "volumes" and not _names_volume(item):
            continue
        name = source.data.partition(":")[0] if kind == "volumes" else source.data
        used.append((name, source, member(path, number)))
    return used


def _names_volume(item: Value) -> bool:
    """Returns whether an item of a service's ``volumes`` mounts a named volume."""
    kind, source = item.get("type"), item.get("source")
    if isinstance(item.data, str):
        return ":" in item.data and item.data[0] not in "./~"
    return kind is not None and kind.data == "volume" and source is not None


def _check_cycles(dependencies: dict[str, list[tuple[str, Value, str]]]) -> None:
    """Raises ComposeError if services depend on one another in a cycle."""
    graph = {name: [used for used, _, _ in uses] for name, uses in dependencies.items()}
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as exc:
        cycle = exc.args[1][::-1]
        # The error points at the dependency that closes the cycle.
        where, key = next((where, key) for used, where, key in dependencies[cycle[-2]] if used == cycle[-1])
        raise ComposeError(where, key, f"services depend on one another: {' -> '.join(cycle)}") from exc
