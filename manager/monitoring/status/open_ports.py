"""The published ports of databases that everybody may reach. Pure."""

from pyswarm.common.published_ports import OPEN_PORT_REMEDY, open_databases
from pyswarm.common.types.status import OpenPort
from pyswarm.manager.store.state import View

MAX_OPEN_PORTS = 50


def open_ports(view: View) -> tuple[OpenPort, ...]:
    """By the names of their services. A stopped service answers nobody."""
    found = [
        OpenPort(
            service=service.spec.name,
            port=port.published_port or port.target_port,
            database=database,
            remedy=OPEN_PORT_REMEDY,
        )
        for service in view.services.values()
        if service.stopped is None
        for port, database in open_databases(service.endpoint)
    ]
    return tuple(sorted(set(found), key=lambda each: (each.service, each.port))[:MAX_OPEN_PORTS])
