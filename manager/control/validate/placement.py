"""Checks a spec's resources and placement. Pure; error texts are Docker's where Docker has one."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types import GenericResource, Placement, ResourceRequirements, ServiceMode
from pyswarm.manager.tasks.scheduler import constraints

MIN_MEMORY_BYTES: Final = 4 * 1024 * 1024
MIN_NANO_CPUS: Final = 1_000_000
#: The largest amount of a resource. Larger numbers are not exact in every client.
MAX_AMOUNT: Final = 2**53
MAX_CONSTRAINTS: Final = 100
#: The most values in all constraints together, which is more than a swarm has hosts. They are limited because the
#: leader's event loop reads them.
MAX_CONSTRAINT_VALUES: Final = 5_000
_SPREAD_OVER = ("node.labels.", "engine.labels.")


def check_resources(resources: ResourceRequirements) -> None:
    """Raises InvalidArgument for invalid resource limits and reservations, such as amounts that are negative, too
    small, or more than any node could have. A reservation above the limit is allowed, as in Docker, though it
    wastes room on a node.
    """
    limits, reserved = resources.limits, resources.reservations
    for nano_cpus in (limits.nano_cpus, reserved.nano_cpus):
        if nano_cpus != 0 and nano_cpus < MIN_NANO_CPUS:
            raise InvalidArgument(
                f"invalid cpu value {nano_cpus / 1e9:g}: Must be at least {MIN_NANO_CPUS / 1e9:g}"
            )
        if nano_cpus > MAX_AMOUNT:
            raise InvalidArgument(f"invalid cpu value {nano_cpus / 1e9:g}: no node has as many")
    for memory_bytes in (limits.memory_bytes, reserved.memory_bytes):
        if memory_bytes != 0 and memory_bytes < MIN_MEMORY_BYTES:
            raise InvalidArgument(f"invalid memory value {memory_bytes}: Must be at least 4MiB")
        if memory_bytes > MAX_AMOUNT:
            raise InvalidArgument(f"invalid memory value {memory_bytes}: no node has as much")
    if limits.pids < 0:
        raise InvalidArgument(f"invalid pids value {limits.pids}: Must be 0 (no limit) or more")
    _check_swap(resources)
    _check_generic(reserved.generic_resources)


def _check_swap(resources: ResourceRequirements) -> None:
    swap, swappiness = resources.swap_bytes, resources.memory_swappiness
    if swap is not None:
        if swap < -1 or swap > MAX_AMOUNT:
            raise InvalidArgument(f"invalid swap value {swap}: it must be -1 (no limit), 0 or more")
        if resources.limits.memory_bytes == 0:
            raise InvalidArgument("memory swap provided, but no memory-limit was set")
    if swappiness is not None and not -1 <= swappiness <= 100:
        raise InvalidArgument(f"invalid memory swappiness {swappiness}: it must be from 0 to 100, or -1 for unset")


def _check_generic(asked: tuple[GenericResource, ...]) -> None:
    kinds: set[str] = set()
    for resource in asked:
        named, discrete = resource.named_resource_spec, resource.discrete_resource_spec
        if named is not None and discrete is None:
            thing = f"{named.kind}={named.value}"
            if not _is_word(named.kind) or not _is_word(named.value):
                raise InvalidArgument(f"invalid argument for resource {excerpt(thing)}")
            if thing in kinds:
                raise InvalidArgument(f"generic resource {excerpt(thing)} is given more than once")
            kinds.add(thing)
            continue
        if discrete is None or named is not None or not _is_word(discrete.kind):
            raise InvalidArgument(f"invalid argument for resource {excerpt(discrete.kind) if discrete else ''}")
        if discrete.value < 0:
            raise InvalidArgument(f"cannot ask for negative resource {excerpt(discrete.kind)}")
        if discrete.value > MAX_AMOUNT:
            raise InvalidArgument(f"invalid argument for resource {excerpt(discrete.kind)}: no node has as many")
        if discrete.kind in kinds:
            raise InvalidArgument(f"generic resource {excerpt(discrete.kind)} is given more than once")
        kinds.add(discrete.kind)


def _is_word(text: str) -> bool:
    return "=" not in text and text.split() == [text]


def check_number_of_constraints(texts: Sequence[str]) -> None:
    """Raises InvalidArgument for more than ``MAX_CONSTRAINTS`` placement constraints. Each constraint is compared
    with every node.
    """
    if len(texts) > MAX_CONSTRAINTS:
        raise InvalidArgument(f"{len(texts)} constraints are given, at most {MAX_CONSTRAINTS} are allowed")


def too_many_values(texts: Iterable[str]) -> str:
    """Returns an error message if the constraints together list more than ``MAX_CONSTRAINT_VALUES`` values, and
    else an empty string.
    """
    count = sum(text.count(",") + 1 for text in texts)
    if count <= MAX_CONSTRAINT_VALUES:
        return ""
    return f"the constraints have {count} values, at most {MAX_CONSTRAINT_VALUES} are allowed"


def check_placement(placement: Placement, mode: ServiceMode) -> None:
    """Raises InvalidArgument for constraints and preferences that are invalid, or not allowed in this mode."""
    check_number_of_constraints(placement.constraints)
    constraints.require_satisfiable(constraints.parse(placement.constraints))
    for preference in placement.preferences:
        if preference.spread is None:
            raise InvalidArgument("unsupported placement preference (only spread is supported)")
    if placement.max_replicas < 0:
        raise InvalidArgument(
            f"invalid replicas-max-per-node {placement.max_replicas}: it must be 0 (any) or more"
        )
    if placement.max_replicas and mode.is_global:
        raise InvalidArgument("replicas-max-per-node can only be used with replicated or replicated-job mode")


def idle_preferences(placement: Placement) -> Iterator[str]:
    """Yields the spread descriptor of each placement preference that has no effect. Docker Swarm accepts such
    preferences as well.

    ``node.id`` and ``node.hostname`` are not yielded, as tasks are always spread over nodes.
    """
    for preference in placement.preferences:
        over = preference.spread.spread_descriptor if preference.spread is not None else ""
        is_label = any(over.lower().startswith(prefix) and len(over) > len(prefix) for prefix in _SPREAD_OVER)
        if not is_label and over.lower() not in ("node.id", "node.hostname"):
            yield over


def in_words(size_bytes: int) -> str:
    """Formats a size in the largest binary unit that fits, such as ``1.5GiB``."""
    for unit, factor in (("TiB", 2**40), ("GiB", 2**30), ("MiB", 2**20), ("KiB", 2**10)):
        if size_bytes >= factor:
            return f"{size_bytes / factor:.4g}{unit}"
    return f"{size_bytes}B"
