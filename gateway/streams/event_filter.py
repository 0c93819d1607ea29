"""Applies Docker's event filters to the events of the cluster. The engine filters its own events. Pure."""

from collections.abc import Mapping, Sequence

from pyswarm.common.docker.labels import has_label
from pyswarm.common.types import ClusterEvent

#: The kinds of objects, other than tasks, of which the cluster has events. Networks are also the engine's.
_CLUSTER_KINDS = ("backup", "config", "network", "node", "operation", "secret", "service", "standby")
_ENGINE_KINDS = ("container", "daemon", "image", "plugin", "volume")
KNOWN = frozenset({*_CLUSTER_KINDS, *_ENGINE_KINDS, "event", "label", "name", "scope", "type"})


class EventFilter:
    """Decides which events a client gets, by the parsed ``filters`` of its request.

    All filters must match. The values of one filter are alternatives, except that all values of ``label`` must
    match. Without ``with_engine``, the client gets only the cluster's events, and none of the Docker Engine.
    """

    def __init__(self, filters: Mapping[str, Sequence[str]], *, with_engine: bool = True) -> None:
        self._filters = filters
        types, scopes = filters.get("type", ()), filters.get("scope", ())
        #: Docker has no events of tasks, so its clients get none unless they ask.
        self.wants_tasks = "task" in types
        #: Whether events of the cluster, or of the engine, can pass at all.
        self.wants_cluster = (
            not any(kind in filters for kind in _ENGINE_KINDS)
            and (not types or self.wants_tasks or any(kind in types for kind in _CLUSTER_KINDS))
            and (not scopes or "swarm" in scopes)
        )
        self.wants_engine = (
            with_engine
            and (not scopes or "local" in scopes)
            and (not types or any(kind in types for kind in (*_ENGINE_KINDS, "network", "builder")))
        )
        #: The filters for the engine, which does not have ``name``.
        self.for_engine = {name: list(values) for name, values in filters.items() if name != "name"}

    def passes(self, event: ClusterEvent) -> bool:
        """Returns whether an event of the cluster matches all filters."""
        if not self.wants_cluster:
            return False
        for name, values in self._filters.items():
            if name == "type":
                passes = event.type in values
            elif name == "event":
                passes = event.action in values
            elif name == "scope":
                passes = "swarm" in values
            elif name == "label":
                labels = {**event.labels, **event.attributes}
                passes = all(has_label(labels, value) for value in values)
            elif name == "name":
                passes = self.passes_name(event.attributes.get("name", ""))
            elif event.type == "task":
                owner = (event.attributes.get(f"{name}.{key}", "") for key in ("id", "name"))
                passes = any(text and text.startswith(tuple(values)) for text in owner)
            else:
                begins = tuple(values)
                passes = event.type == name and (
                    event.id.startswith(begins) or event.attributes.get("name", "").startswith(begins)
                )
            if not passes:
                return False
        return True

    def passes_name(self, name: str) -> bool:
        """Returns whether ``name`` begins with a value of the filter ``name``. Without that filter, every name
        passes.
        """
        return "name" not in self._filters or name.startswith(tuple(self._filters["name"]))
