"""Docker's filters for volumes, and those that only a cluster has: ``node`` and ``service``. Pure."""

from collections.abc import Callable, Mapping, Sequence

from pyswarm.common.docker.labels import has_label
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.ids import refers_to
from pyswarm.common.types import VolumeInfo, VolumePrune

Filters = Mapping[str, Sequence[str]]

_KNOWN = frozenset({"dangling", "driver", "label", "name", "node", "service"})
_PRUNE = frozenset({"all", "label", "label!"})
_TRUE, _FALSE = ("1", "true"), ("0", "false")


def check_filters(wanted: Filters) -> None:
    """Raises InvalidArgument for an unknown filter or an invalid value."""
    _check_names(wanted, _KNOWN)
    _flag(wanted, "dangling")


def _check_names(wanted: Filters, known: frozenset[str]) -> None:
    for name in wanted:
        if name not in known:
            raise InvalidArgument(f"invalid filter '{name}'")


def _flag(wanted: Filters, name: str) -> bool | None:
    """Returns the value of a boolean filter, or None if it is not given. Raises InvalidArgument for invalid or
    contradictory values.
    """
    values = {value.lower() for value in wanted.get(name, ())}
    if not values:
        return None
    if not values <= {*_TRUE, *_FALSE} or len({value in _TRUE for value in values}) > 1:
        raise InvalidArgument(f"invalid filter '{name}={','.join(sorted(values))}'")
    return values <= set(_TRUE)


def passes(volume: VolumeInfo, wanted: Filters) -> bool:
    """Returns whether the volume passes all filters. A volume in which a service keeps data is not dangling."""
    dangling = _flag(wanted, "dangling")
    return (
        (dangling is None or dangling == (not volume.used_by and not volume.claims))
        and _any(wanted, "driver", volume.driver.__eq__)
        and _any(wanted, "name", volume.name.__contains__)
        and all(has_label(volume.labels, text) for text in wanted.get("label", ()))
        and _any(wanted, "node", lambda ref: refers_to(ref, volume.node_id, volume.hostname))
        and _any(
            wanted, "service", lambda ref: any(refers_to(ref, c.service_id, c.service_name) for c in volume.claims)
        )
    )


def _any(wanted: Filters, name: str, matches: Callable[[str], bool]) -> bool:
    values = wanted.get(name, ())
    return not values or any(matches(value) for value in values)


def prune_order(wanted: Filters) -> VolumePrune:
    """Converts the filters of ``volume prune`` into the request that the nodes get. Without the filter ``all``,
    named volumes are removed too, as in Docker's API 1.41.
    """
    _check_names(wanted, _PRUNE)
    every = _flag(wanted, "all")
    return VolumePrune(
        labels=tuple(wanted.get("label", ())),
        without=tuple(wanted.get("label!", ())),
        anonymous=every is False,
    )
