"""Finds the references to secrets and configs in a service's spec. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Literal, NamedTuple

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import FileReference, ServiceSpec


class ReferenceKeys(NamedTuple):
    """The keys of the API in which secrets and configs differ: that of a container's list of references, and those
    of the name and the ID in a reference.
    """

    references: Literal["Secrets", "Configs"]
    name: Literal["SecretName", "ConfigName"]
    id: Literal["SecretID", "ConfigID"]


#: The keys for each kind of file.
REFERENCE_KEYS = {
    "secret": ReferenceKeys("Secrets", "SecretName", "SecretID"),
    "config": ReferenceKeys("Configs", "ConfigName", "ConfigID"),
}


def references_in(spec: ServiceSpec) -> Iterator[tuple[tuple[str, str], FileReference]]:
    """Yields a pair for each secret and config in a service's spec: its kind and name, such as ``("secret",
    "shop_key")``, and the spec's entry that refers to it.
    """
    container = spec["TaskTemplate"]["ContainerSpec"]
    for kind, keys in REFERENCE_KEYS.items():
        for reference in container.get(keys.references, ()):
            yield (kind, reference[keys.name]), reference
