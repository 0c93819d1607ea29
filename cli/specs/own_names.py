"""Finds the names of the objects that options refer to by an ID or in another letter case.

A spec stores the object's own name, so that it means the same to everyone who compares names.
"""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.specs.file_references import REFERENCE_KEYS
from pyswarm.common.docker.secret_versions import file_of

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ServiceSpec


def find_object(client: Client, kind: str, ref: str) -> Any:
    """Returns the secret, config or service that ``ref`` means by ``refers_to``, or None."""
    # Imported here, as it loads OpenSSL, and most commands name no other object.
    from pyswarm.common.ids import refers_to

    if not ref:
        return None
    try:
        found = client.one(f"{kind}s", ref)
    except DaemonError as exc:
        # The daemon answers with 400 for a name that is the beginning of several IDs.
        if exc.status in (HTTPStatus.NOT_FOUND, HTTPStatus.BAD_REQUEST):
            return None
        raise
    return found if refers_to(ref, found["ID"], found["Spec"]["Name"]) else None


def own_name(client: Client, kind: str, ref: str) -> str:
    """Returns the name of the secret, config or service that ``ref`` means, or ``ref`` if there is none."""
    found = find_object(client, kind, ref)
    return ref if found is None else str(found["Spec"]["Name"])


def with_own_names(client: Client, given: Mapping[str, Any], spec: ServiceSpec | None = None) -> dict[str, Any]:
    """Returns the options of ``service create`` or ``service update`` with the names of their objects. An option
    that removes something gets the names as the service's present ``spec`` has them.
    """
    named = dict(given)
    for key in ("domain_auth", "domain_certificate"):
        if given[key]:
            named[key] = own_name(client, "secret", given[key])
    key = "depends_on" if spec is None else "depends_on_add"
    named[key] = tuple({**added, "Service": own_name(client, "service", added["Service"])} for added in given[key])
    if spec is None:
        return named
    container = spec["TaskTemplate"]["ContainerSpec"]
    for kind, keys in REFERENCE_KEYS.items():
        files = [
            (file_of(file.get(keys.id, "")), file[keys.name]) for file in container.get(keys.references) or ()
        ]
        named[f"{kind}_rm"] = tuple(name for ref in given[f"{kind}_rm"] for name in _names_of(ref, files))
    present = [("", needed["Service"]) for needed in (spec.get("Pyswarm") or {}).get("DependsOn") or ()]
    removed = [own_name(client, "service", ref) for ref in given["depends_on_rm"]]
    # An added dependency replaces the same dependency in another letter case.
    added_names = {added["Service"].casefold(): added["Service"] for added in named[key]}
    removed += [name for _, name in present if added_names.get(name.casefold(), name) != name]
    named["depends_on_rm"] = tuple(name for ref in removed for name in _names_of(ref, present))
    return named


def _names_of(ref: str, objects: list[tuple[str, str]]) -> list[str]:
    """Returns the names of those ``objects``, given by ID and name, that ``ref`` means, or else only ``ref``."""
    from pyswarm.common.ids import refers_to

    return [name for object_id, name in objects if refers_to(ref, object_id, name)] or [ref]
