"""Counts the generic resources of a node that its tasks have been given.

A kind of resource is either counted (three licences) or named (GPU-1, GPU-2). A task asks for a number of a kind.
If the kind is named, the task is told which names it got. A task can also ask for a single resource as
``kind=name``, which counts towards its number of that kind.
"""

from collections import Counter
from collections.abc import Iterable

from pyswarm.common.types.node import DiscreteGenericResource, GenericResource, NamedGenericResource


class GenericStock:
    """Tracks which generic resources of one node, such as GPUs, its tasks have been given."""

    def __init__(self) -> None:
        self._counted: Counter[str] = Counter()
        self._named: Counter[tuple[str, str]] = Counter()

    def add(self, claimed: Iterable[GenericResource], sign: int = 1) -> None:
        """Counts the generic resources, such as GPUs, that a task was given as used, or with ``sign=-1`` as free
        again.
        """
        for resource in claimed:
            named, discrete = resource.named_resource_spec, resource.discrete_resource_spec
            if named is not None:
                self._named[named.kind, named.value] += sign
            elif discrete is not None:
                self._counted[discrete.kind] += sign * discrete.value

    def free(self, kind: str, total: Iterable[GenericResource]) -> int:
        """Returns how many generic resources of a kind, such as ``gpu``, are still free, out of the node's
        ``total``.

        For a single named resource, written as ``kind=name``, the result is 1 or 0.
        """
        kind, _, thing = kind.partition("=")
        names, number = self._left(kind, total)
        if thing:
            return int(thing in (names or ()))
        return len(names) if names is not None else max(number, 0)

    def claim(
        self, wanted: Iterable[tuple[str, int]], total: Iterable[GenericResource]
    ) -> tuple[GenericResource, ...]:
        """Returns the free resources to give to a task that asks for ``wanted``, without counting them as used.

        ``wanted`` has pairs of kind and number. The caller must have checked that so many are free.
        """
        found: list[GenericResource] = []
        total, wanted = tuple(total), tuple(wanted)
        things = {kind for kind, _ in wanted if "=" in kind}
        for kind, number in wanted:
            if kind in things:
                continue
            names, _ = self._left(kind, total)
            if names is None:
                found.append(
                    GenericResource(discrete_resource_spec=DiscreteGenericResource(kind=kind, value=number))
                )
            else:
                asked_for = [name for name in names if f"{kind}={name}" in things]
                others = [name for name in names if name not in asked_for]
                found += (
                    GenericResource(named_resource_spec=NamedGenericResource(kind=kind, value=name))
                    for name in [*asked_for, *others][:number]
                )
        return tuple(found)

    def _left(self, kind: str, total: Iterable[GenericResource]) -> tuple[list[str] | None, int]:
        """Returns the names of the node's free generic resources of a kind, such as ``gpu``, and their number. The
        names are None if the node's ``total`` has only a count of that kind, or nothing.
        """
        names: list[str] = []
        has_names, number = False, 0
        for resource in total:
            named, discrete = resource.named_resource_spec, resource.discrete_resource_spec
            if named is not None and named.kind == kind:
                has_names = True
                if not self._named[kind, named.value]:
                    names.append(named.value)
            elif discrete is not None and discrete.kind == kind:
                number += discrete.value
        if has_names:
            return sorted(names), len(names)
        return None, number - self._counted[kind]
