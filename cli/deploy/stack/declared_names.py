"""Tells the swarm which short names a stack's files declare, so that these never resolve to another stack."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING
from urllib.parse import quote

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import Unsupported

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ServiceSpec


def declare_names(client: Client, stack: str, written: Iterable[str], specs: Sequence[ServiceSpec]) -> None:
    """Sends the names that are ``written`` in the stack's files, and the aliases and hostnames in the ``specs``.
    Call it before the deployment starts a task. A swarm of the previous release keeps no names.
    """
    networks = (attached for spec in specs for attached in spec["TaskTemplate"].get("Networks", ()))
    names = {*written, *(alias for attached in networks for alias in attached.get("Aliases", ()))}
    names.update(spec["TaskTemplate"]["ContainerSpec"].get("Hostname", "") for spec in specs)
    with suppress(Unsupported):
        client.post(f"/pyswarm/projects/{quote(stack, safe='')}/names", {"Names": sorted(names)})
