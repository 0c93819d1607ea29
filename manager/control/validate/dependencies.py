"""Checks what a service depends on against the services there are. Pure."""

from collections.abc import Callable, Iterator

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import ServiceSpec

#: The spec of a service by its name; None if there is none.
SpecOf = Callable[[str], ServiceSpec | None]


def check_dependencies(spec: ServiceSpec, spec_of: SpecOf) -> None:
    """Raises InvalidArgument if a service of this spec could never start. One that it depends on may still be
    created."""
    for dependency in spec.pyswarm.depends_on:
        there = spec_of(dependency.service)
        if dependency.condition == "completed" and there is not None and not there.mode.is_job:
            raise InvalidArgument(
                f"depends-on: service {dependency.service} is no job and is never completed; "
                "started and healthy are possible"
            )
    cycle = _cycle(spec, spec_of)
    if cycle:
        raise InvalidArgument(f"depends-on forms a cycle: {' -> '.join(cycle)}")


def _cycle(spec: ServiceSpec, spec_of: SpecOf) -> list[str]:
    """The dependencies that lead from the service back to itself; empty when there is no cycle."""
    if not spec.name:
        return []

    def names(name: str) -> Iterator[str]:
        found = spec if name == spec.name else spec_of(name)
        return iter([d.service for d in found.pyswarm.depends_on] if found is not None else [])

    way, open_ends = [spec.name], [names(spec.name)]
    done: set[str] = set()
    while way:
        name = next(open_ends[-1], None)
        if name is None:
            done.add(way.pop())
            open_ends.pop()
        elif name == spec.name:
            return [*way, name]
        elif name not in done and name not in way:
            way.append(name)
            open_ends.append(names(name))
    return []
