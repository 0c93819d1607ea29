"""Checks a service's spec against what the cluster has. Pure."""

from collections.abc import Callable, Iterator

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types import Node, Resources, ServiceSpec, TaskSpec
from pyswarm.manager.access.users.confined_stacks import find_dependency
from pyswarm.manager.consensus.state import View
from pyswarm.manager.control.validate.placement import idle_preferences, in_words
from pyswarm.manager.control.validate.sidecars import check_sidecar
from pyswarm.manager.tasks.scheduler import constraints

#: A function that returns the spec of the service with a name, or None if there is no such service.
SpecOf = Callable[[str], ServiceSpec | None]


def require_dependencies(view: View, spec: ServiceSpec) -> None:
    """Raises InvalidArgument if the service would wait for ever for a service that it depends on, or whose network
    namespace it is to share. A service that does not exist yet is allowed.
    """

    def spec_of(name: str) -> ServiceSpec | None:
        service = view.services.by_name(name)
        return service.spec if service is not None else None

    check_dependencies(spec, spec_of)


def check_dependencies(spec: ServiceSpec, spec_of: SpecOf) -> None:
    """Raises InvalidArgument if a service of this spec could never start: its dependencies form a cycle, it waits
    for the completion of a service that is no job, or it is to share another service's network namespace and
    cannot.

    ``spec_of`` returns the spec of the service with a name, or None. A dependency that does not exist is allowed,
    as it may still be created.
    """
    check_sidecar(spec, spec_of)
    for dependency in spec.pyswarm.depends_on:
        needed = spec_of(dependency.service)
        if dependency.condition == "completed" and needed is not None and not needed.mode.is_job:
            raise InvalidArgument(
                f"depends-on: service {dependency.service} is no job and is never completed; "
                "started and healthy are possible"
            )
    cycle = _cycle(spec, spec_of)
    if cycle:
        raise InvalidArgument(f"depends-on forms a cycle: {' -> '.join(cycle)}")


def _cycle(spec: ServiceSpec, spec_of: SpecOf) -> list[str]:
    """Returns the names along a chain of dependencies that leads from the service back to itself, or an empty list
    if there is no such cycle.
    """
    if not spec.name:
        return []

    def names(name: str) -> Iterator[str]:
        found = spec if name == spec.name else spec_of(name)
        return iter([d.service for d in found.pyswarm.depends_on] if found is not None else [])

    visiting, unvisited = [spec.name], [names(spec.name)]
    done: set[str] = set()
    while visiting:
        name = next(unvisited[-1], None)
        if name is None:
            done.add(visiting.pop())
            unvisited.pop()
        elif name == spec.name:
            return [*visiting, name]
        elif name not in done and name not in visiting:
            visiting.append(name)
            unvisited.append(names(name))
    return []


def warnings(view: View, spec: ServiceSpec) -> list[str]:
    """Returns warnings about a spec that is allowed but probably a mistake, mostly because its tasks will wait in
    the cluster as it is now.
    """
    template = spec.task_template
    found = list(_reservation_warnings(template, list(view.nodes.values())))
    required = constraints.readable(template.placement.constraints)
    if required != () and not any(constraints.fits(required, node) for node in view.nodes.values()):
        found.append("no node satisfies the constraints: tasks will wait")
    found += [
        f'the placement preference "spread={excerpt(over)}" changes nothing: tasks are spread over '
        "node.labels.NAME or engine.labels.NAME"
        for over in idle_preferences(template.placement)
    ]
    for dependency in spec.pyswarm.depends_on:
        if view.services.by_name(dependency.service) is None:
            found.append(f"there is no service {dependency.service} yet: tasks will wait for it")
        elif find_dependency(view, spec, dependency.service) is None:
            found.append(
                f"service {dependency.service} is of a stack that this stack's operators do not see, so it does "
                "not count as a dependency: tasks will wait"
            )
    return found


def _reservation_warnings(template: TaskSpec, nodes: list[Node]) -> Iterator[str]:
    reserved = template.resources.reservations

    def most(read: Callable[[Resources], int]) -> int:
        return max((read(node.description.resources) for node in nodes), default=0)

    if reserved.nano_cpus > most(lambda r: r.nano_cpus):
        yield f"no node has {reserved.nano_cpus / 1e9:g} CPUs: tasks will wait"
    if reserved.memory_bytes > most(lambda r: r.memory_bytes):
        yield f"no node has {in_words(reserved.memory_bytes)} of memory: tasks will wait"
    for resource in reserved.generic_resources:
        asked, thing = resource.discrete_resource_spec, resource.named_resource_spec
        if asked is not None and asked.value > max((_amount(node, asked.kind) for node in nodes), default=0):
            yield f"no node has {asked.value} of {asked.kind}: tasks will wait"
        if thing is not None and not any(
            resource in node.description.resources.generic_resources for node in nodes
        ):
            yield f"no node has {thing.kind}={thing.value}: tasks will wait"


def _amount(node: Node, kind: str) -> int:
    """Returns how much of a generic resource a node has, whether it is in use or not."""
    total = 0
    for resource in node.description.resources.generic_resources:
        named, discrete = resource.named_resource_spec, resource.discrete_resource_spec
        if named is not None and named.kind == kind:
            total += 1
        if discrete is not None and discrete.kind == kind:
            total += discrete.value
    return total
