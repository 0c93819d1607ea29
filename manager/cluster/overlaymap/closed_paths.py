"""Builds the entry for closed paths in the overlay map, the data in etcd from which hosts configure their networks
and HTTP proxies. Pure.

A closed path is a URL path that was protected by a password or a list of allowed clients, has lost its service,
and now answers 403. Closed paths are in the map as a service that has no tasks and allows no client. So proxies
treat every spelling of such a path as protected.
"""

from collections.abc import Iterable

from pyswarm.common.types import Domain, DomainOptions, DomainTarget
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.domains.closed_paths import closed_paths
from pyswarm.overlay.etcd.model import NOBODY, ServiceEntry

#: The ID of that pseudo-service, and its name in the request log. No real service can have this ID or name.
CLOSED_PATHS_ID = "pyswarm.closed"
_NOBODY = DomainOptions(allow=NOBODY)


def closed_paths_entry(view: View, kept: Iterable[Domain] = ()) -> ServiceEntry | None:
    """Returns a pseudo-service's entry for etcd, which makes the hosts' HTTP proxies deny all clients access to
    the closed URL paths. A closed path was protected, for example by a password, and its service no longer serves
    it. ``kept`` are further paths that have to stay closed.

    Returns None if no path is closed, or if no service has a domain.
    """
    closed = tuple(dict.fromkeys((*(path.domain for path in closed_paths(view)), *kept)))
    routed = [service.endpoint for service in view.services.values() if service.endpoint.domains] if closed else []
    if not routed:
        return None
    return ServiceEntry(
        service_id=CLOSED_PATHS_ID,
        name=CLOSED_PATHS_ID,
        # Hosts ignore a service without a mesh network. Any network will do, because there is no task to reach.
        mesh_network_id=max(endpoint.mesh_network_id for endpoint in routed),
        domains=closed,
        domain_options=_NOBODY,
        domain_target=DomainTarget(),
        scaled_to_zero=True,
    )
