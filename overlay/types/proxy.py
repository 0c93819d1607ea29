"""What this host's proxy routes: the services that have domains, and how it reaches their tasks. Pure."""

from typing import Final

import msgspec

from pyswarm.common.types import Domain, DomainOptions

#: The user and group that the proxy runs as. No other user may take the proxy's route to tasks through the routing
#: mesh.
PROXY_UID: Final = 65530
#: The user and group of the IPv6 relays, which must not be able to read the proxy's keys.
RELAY_UID: Final = 65529


class ProxyServer(msgspec.Struct, frozen=True):
    """A task to which this host's HTTPS proxy sends requests, with the address and port to connect to.

    Connections must come from ``source_addr``, which routes them through the routing mesh; it is empty for a task
    of this host. A task that is not ``ready`` may still run: it gets no new requests, but finishes its open
    requests.
    """

    task_id: str
    addr: str
    port: int
    source_addr: str = ""
    ready: bool = True
    is_h2c: bool = False


class ProxyRoute(msgspec.Struct, frozen=True):
    """One route of the HTTPS proxy: a service's domains, and the tasks that serve them (``servers``), ordered by
    task ID.

    All fields of a server but its ``task_id`` can change while the task runs. A service has a further route for
    its redirects, and for each domain with its own port. The ``service_id`` of such a route has a suffix after a
    slash. A removed service has a route without domains until its tasks have ended.
    """

    service_id: str
    service_name: str
    domains: tuple[Domain, ...]
    servers: tuple[ProxyServer, ...] = ()
    #: Whether no task is expected, for example because the service is scaled to zero or was removed. No request
    #: then waits for a task.
    scaled_to_zero: bool = False
    options: DomainOptions = DomainOptions()
    #: The name to which all its domains redirect, instead of having servers.
    redirect: str = ""
