"""Lets each ``compose up`` warn of open database ports. The managers do so only when a port is opened."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

import msgspec

from pyswarm.cli.shared.messages import warn_last, will_warn_of
from pyswarm.common.docker.labels import PORTS_ALLOW_LABEL
from pyswarm.common.services.published_ports import open_databases
from pyswarm.common.types import Endpoint

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ServiceSpec


def warn_of_open_databases(specs: Iterable[ServiceSpec]) -> None:
    """Adds one warning for the services' open database ports, except those of which the managers have warned."""
    found = []
    for spec in specs:
        labelled = (spec, spec["TaskTemplate"]["ContainerSpec"])
        if any((part.get("Labels") or {}).get(PORTS_ALLOW_LABEL) for part in labelled):
            continue
        endpoint = msgspec.convert({"Ports": (spec.get("EndpointSpec") or {}).get("Ports") or ()}, Endpoint)
        for port, database in open_databases(endpoint):
            if not will_warn_of(spec["Name"], *f"({database})".split()):
                found.append(f"port {port.published_port or port.target_port} ({database}) of {spec['Name']}")
    if found:
        warn_last([f"still open to everybody: {', '.join(found)}; 'pyswarm status' says what to do"])
