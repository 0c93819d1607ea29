"""Applies Docker's list filters to the swarm's objects, such as services, tasks and nodes.

An object has to match one value of each filter, but all values of a filter for labels. An unknown filter is
refused, as a typing error would otherwise list everything.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from operator import attrgetter
from typing import Any, Final, TypeVar

from pyswarm.common.docker.secrets_configs import FileKind
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.ids import ID_LENGTH
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Config, Network, Node, Secret, Service, Task, TaskState, Volume
from pyswarm.manager.consensus.state import Stored, View
from pyswarm.manager.resources.fileversions.present import listed
from pyswarm.manager.tasks.orchestrator.dirty import is_clean
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.restoring.foreign import foreign_backups

T = TypeVar("T", Network, Node, Secret | Config, Service, Task, Volume)
Filters = Mapping[str, Sequence[str]]
_Predicate = Callable[[T], bool]
_Build = Callable[[View, Sequence[str]], _Predicate[T]]

#: The most values of one filter. It is high, as some clients name every service of the swarm.
MAX_VALUES: Final = 10_000


def select(view: View, kind: str, filters: Filters) -> list[Stored]:
    """Returns the objects of ``kind``, such as ``service``, that pass all filters, oldest first. The tasks of
    standalone containers are listed only with the filter ``_network``, and volumes only if an existing service
    keeps data in them. Backups take no filters, and each is followed by its copies in other places.

    Raises InvalidArgument for an unknown kind or an invalid filter, and NotFound if a task filter ``service`` or
    ``node`` names an object that does not exist.
    """
    if kind == "service":
        return [*_passing(view, view.services.values(), _SERVICE, filters)]
    if kind == "task":
        # As in Docker, containers that users attached to networks are not listed as tasks.
        hidden = "_network" not in filters
        tasks = (task for task in _candidate_tasks(view, filters) if not (hidden and task.is_attachment))
        return [*_passing(view, tasks, _TASK, filters)]
    if kind == "node":
        return [*_passing(view, view.nodes.values(), _NODE, filters)]
    if kind == "network":
        return [*_passing(view, view.networks.values(), _NETWORK, filters)]
    if kind == "secret":
        return _files(view, "secret", filters)
    if kind == "config":
        return _files(view, "config", filters)
    if kind == "backup" and not filters:
        return _backups_with_copies(view)
    if kind == "volume":
        # Only volumes in which services keep data are listed. Claims of removed services do not count.
        kept = (v for v in view.volumes.values() if any(claim.service_id in view.services for claim in v.claims))
        return [*_passing(view, kept, _VOLUME, filters)]
    raise InvalidArgument(f'objects of kind "{kind}" cannot be listed')


def _backups_with_copies(view: View) -> list[Stored]:
    """Returns all stored copies of the backups, with the copies of one backup next to each other. The copy that is
    best to restore from, such as an intact and reachable one, comes first among them.
    """
    backups = [*records.listed(view), *foreign_backups(view)]
    copies = records.by_original(backups)
    found: list[Stored] = []
    for best in records.distinct(view, backups):
        found.append(best)
        found += (copy for copy in copies[best.original_id] if copy is not best)
    return found


def _files(view: View, kind: FileKind, filters: Filters) -> list[Stored]:
    names = [*filters.get("name", ()), *filters.get("names", ())]
    return [*_passing(view, listed(view, kind, names), _FILE, filters)]


def _candidate_tasks(view: View, filters: Filters) -> Iterator[Task]:
    """Yields the tasks to test against the filters. Full task IDs, or else the filter ``service``, ``node`` or
    ``_network``, narrow them down without a scan of all tasks. If ``_network`` does that, tasks that have ended
    are left out. This has to be fast, as clients that wait for a service poll its tasks.
    """
    ids = dict.fromkeys(filters.get("id", ()))
    if ids and all(len(value) == ID_LENGTH for value in ids):
        yield from (task for task in map(view.tasks.get, ids) if task is not None)
    elif services := filters.get("service"):
        for service_id in {view.services.find(value).id for value in dict.fromkeys(services)}:
            yield from view.tasks.by_service(service_id)
    elif nodes := filters.get("node"):
        for node_id in {node.id for value in dict.fromkeys(nodes) for node in _nodes_named(view, value)}:
            yield from view.tasks.by_node(node_id)
    elif networks := filters.get("_network"):
        for network_id in dict.fromkeys(networks):
            yield from view.tasks.by_network(network_id)
    else:
        yield from view.tasks.values()


def _passing(view: View, objects: Iterable[T], known: Mapping[str, _Build[T]], filters: Filters) -> list[T]:
    """Returns the objects that pass all filters, oldest first. ``known`` has, for each valid filter, the function
    that builds its predicate.
    """
    predicates: list[_Predicate[T]] = []
    for name, values in filters.items():
        if name not in known:
            raise InvalidArgument(f"invalid filter '{name}'")
        if len(values) > MAX_VALUES:
            raise InvalidArgument(
                f"the filter '{name}' has {len(values)} values, at most {MAX_VALUES} are allowed"
            )
        if values:
            predicates.append(known[name](view, values))
    for passes in predicates:
        objects = filter(passes, objects)
    return sorted(objects, key=attrgetter("created_at", "id"))


def _prefix(read: Callable[[T], str]) -> _Build[T]:
    """Returns a filter that passes an object if the text from ``read`` begins with one of the filter's values."""

    def build(_view: View, values: Sequence[str]) -> _Predicate[T]:
        prefixes = _without_redundant(values)

        def passes(obj: T) -> bool:
            text = read(obj)
            # Only the last prefix that sorts before or equal to the text can match, as no prefix begins with
            # another.
            position = bisect_right(prefixes, text)
            return position > 0 and text.startswith(prefixes[position - 1])

        return passes

    return build


def _without_redundant(prefixes: Iterable[str]) -> list[str]:
    """Returns the prefixes sorted, without each prefix that begins with another prefix and so is redundant."""
    found: list[str] = []
    for prefix in sorted(prefixes):
        if not found or not prefix.startswith(found[-1]):
            found.append(prefix)
    return found


def _equal(read: Callable[[T], str]) -> _Build[T]:
    """Returns a filter that passes an object if the text from ``read`` is one of the filter's values."""

    def build(_view: View, values: Sequence[str]) -> _Predicate[T]:
        wanted = frozenset(values)
        return lambda obj: read(obj) in wanted

    return build


def _substring(read: Callable[[T], str]) -> _Build[T]:
    """Returns a filter that passes an object if the text from ``read`` contains one of the filter's values, as
    Docker matches the names of networks. In a value, ``^`` and ``$`` stand for the text's start and end.
    """

    def build(_view: View, values: Sequence[str]) -> _Predicate[T]:
        # A value matches if it is a substring of the text with its ends marked. Looking up the text's substrings
        # takes no longer for thousands of values than for a few.
        wanted = frozenset(values)
        lengths = sorted({len(value) for value in wanted})

        def passes(obj: T) -> bool:
            text = f"^{read(obj)}$"
            return any(
                text[start : start + length] in wanted
                for length in lengths[: bisect_right(lengths, len(text))]
                for start in range(len(text) - length + 1)
            )

        return passes

    return build


def _labels(read: Callable[[T], Mapping[str, str]]) -> _Build[T]:
    """Returns a filter that passes an object if it has all of the filter's labels, each given as ``KEY`` or
    ``KEY=VALUE``.
    """

    def build(_view: View, values: Sequence[str]) -> _Predicate[T]:
        wanted = [value.partition("=") for value in dict.fromkeys(values)]

        def passes(obj: T) -> bool:
            labels = read(obj)
            return all(key in labels and (not text or labels[key] == text) for key, _, text in wanted)

        return passes

    return build


def _choice(name: str, allowed: Iterable[str], read: Callable[[T], str]) -> _Build[T]:
    """Returns a filter that passes an object if the text from ``read`` is one of the filter's values, and refuses
    values that are not ``allowed``.
    """
    known = frozenset(allowed)

    def build(_view: View, values: Sequence[str]) -> _Predicate[T]:
        for value in values:
            if value not in known:
                raise InvalidArgument(f"invalid {name} filter: '{value}'")
        wanted = frozenset(values)
        return lambda obj: read(obj) in wanted

    return build


def _service_of_task(view: View, values: Sequence[str]) -> _Predicate[Task]:
    ids = {view.services.find(value).id for value in dict.fromkeys(values)}
    return lambda task: task.service_id in ids


def _node_of_task(view: View, values: Sequence[str]) -> _Predicate[Task]:
    ids = {node.id for value in dict.fromkeys(values) for node in _nodes_named(view, value)}
    return lambda task: task.node_id in ids


def _nodes_named(view: View, value: str) -> list[Node]:
    """Returns the node with this ID, or else all nodes with this host name, or else the one node that ``value``
    names otherwise, such as by a prefix of its ID. Raises NotFound if no node matches.
    """
    if view.nodes.get(value) is None:
        named = [node for node in view.nodes.named(value) if node.description.hostname == value]
        if named:
            return named
    return [view.nodes.find(value)]


def _up_to_date(view: View, values: Sequence[str]) -> _Predicate[Task]:
    """Returns a predicate that passes the tasks which match their service's current spec, or all tasks unless the
    filter's value is true. Clients follow a rolling update with this filter.
    """
    if not any(value.lower() in ("1", "true") for value in values):
        return lambda _task: True

    def passes(task: Task) -> bool:
        service = view.services.get(task.service_id)
        return service is not None and is_clean(versions_of(service).newest, task, view.nodes.get(task.node_id))

    return passes


def _network_of_task(_view: View, values: Sequence[str]) -> _Predicate[Task]:
    """Returns a predicate that passes the tasks that are attached to one of the networks with these IDs, including
    standalone containers that users attached.
    """
    wanted = frozenset(values)
    return lambda task: any(attached.network_id in wanted for attached in task.networks)


def _network_type(_view: View, values: Sequence[str]) -> _Predicate[Network]:
    for value in values:
        if value not in ("custom", "builtin"):
            raise InvalidArgument(f"invalid filter: 'type'='{value}'")
    return lambda _network: "custom" in values


def _runtime(_view: View, values: Sequence[str]) -> Callable[[object], bool]:
    """Returns the predicate for the filter ``runtime``. All services and tasks run containers, so it passes all
    objects if ``container`` is among the values, and else none.
    """
    return lambda _obj: "container" in values


_MODES = ("replicated", "global", "replicated-job", "global-job")

_SERVICE: dict[str, _Build[Service]] = {
    "id": _prefix(lambda s: s.id),
    "name": _prefix(lambda s: s.spec.name),
    "label": _labels(lambda s: s.spec.labels),
    "runtime": _runtime,
    "mode": _choice("mode", _MODES, lambda s: s.spec.mode.kind),
}
_TASK: dict[str, _Build[Task]] = {
    "id": _prefix(lambda t: t.id),
    "name": _prefix(lambda t: t.container_name),
    # This filter reads the labels of the task's service. Tools that deploy stacks rely on that.
    "label": _labels(lambda t: t.service_labels),
    "service": _service_of_task,
    "node": _node_of_task,
    "desired-state": _choice("desired-state", [s.value for s in TaskState], lambda t: t.desired_state.value),
    "_up-to-date": _up_to_date,
    "_network": _network_of_task,
    "runtime": _runtime,
}
_NODE: dict[str, _Build[Node]] = {
    "id": _prefix(lambda n: n.id),
    "name": _prefix(lambda n: n.spec.name or n.description.hostname),
    "label": _labels(lambda n: n.description.engine.labels),
    "node.label": _labels(lambda n: n.spec.labels),
    "membership": _choice("membership", ("accepted", "pending"), lambda _n: "accepted"),
    "role": _choice("role", ("manager", "worker"), lambda n: n.spec.role.value),
}
_NETWORK: dict[str, _Build[Network]] = {
    "id": _substring(lambda n: n.id),
    "name": _substring(lambda n: n.spec.name),
    "label": _labels(lambda n: n.spec.labels),
    "driver": _equal(lambda n: n.spec.driver),
    "scope": _equal(lambda _n: "swarm"),
    "type": _network_type,
}
_FILE: dict[str, _Build[Secret | Config]] = {
    "id": _prefix(lambda f: f.id),
    "name": _prefix(lambda f: f.spec.name),
    "names": _equal(lambda f: f.spec.name),
    "label": _labels(lambda f: f.spec.labels),
}
_VOLUME: dict[str, _Build[Volume]] = {
    "name": _equal(lambda v: v.spec.name),
    "node": _equal(lambda v: v.node_id),
}


def decode_filters(message: Any) -> dict[str, list[str]]:
    """Converts the filters of a protobuf list request to a dict with the values of each filter."""
    return {name: list(values.values) for name, values in message.items()}
