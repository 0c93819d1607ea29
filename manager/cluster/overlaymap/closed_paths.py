"""Tells the proxies of the closed paths. Pure.

They are in the map as a service without tasks that allows no client. So proxies treat every spelling of such a
path as protected, and those of release 0.4 keep it closed too.
"""

from pyswarm.common.types import DomainOptions, DomainTarget
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.domains.closed_paths import closed_paths
from pyswarm.overlay.etcd.model import ServiceEntry

#: Its id, and its name in the log of requests. No service can have either.
CLOSED_PATHS_ID = "pyswarm.closed"
_NOBODY = DomainOptions(allow=("0.0.0.0/32",))


def closed_paths_entry(view: View) -> ServiceEntry | None:
    """None if no path is closed."""
    closed = closed_paths(view)
    routed = [service.endpoint for service in view.services.values() if service.endpoint.domains] if closed else []
    if not routed:
        return None
    return ServiceEntry(
        service_id=CLOSED_PATHS_ID,
        name=CLOSED_PATHS_ID,
        # Hosts leave out a service without one, and any will do where there is no task to reach.
        mesh_network_id=max(endpoint.mesh_network_id for endpoint in routed),
        domains=tuple(each.domain for each in closed),
        domain_options=_NOBODY,
        domain_target=DomainTarget(),
        scaled_to_zero=True,
    )
