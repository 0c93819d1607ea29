"""The domains under which the proxy serves services, and the swarm's settings for HTTPS."""

from pyswarm.common.types.base import Object


class Domain(Object, frozen=True, order=True):
    """A domain name with an optional path, for which a service answers. ``common.domains.labels`` normalizes both.

    ``name`` is ASCII in lower case, without a trailing dot, and may begin with ``*.``. ``path`` is empty for the
    whole name; otherwise it begins with a slash and does not end with one.
    """

    name: str
    path: str = ""

    def __str__(self) -> str:
        return self.name + self.path


class ClosedPath(Object, frozen=True):
    """A URL path of a domain, such as ``example.org/admin``, that had a login or a list of allowed networks, and
    that no service serves any more. The HTTPS proxy refuses its requests, which would otherwise go to the service
    of a shorter path. ``service_name`` and ``stack`` are those of the service that had it.
    """

    domain: Domain
    service_name: str
    stack: str = ""


class DomainOptions(Object, frozen=True):
    """How the proxy treats the requests for a service's domains."""

    #: The service's domain names that only redirect to the name of its first domain. They have no path.
    redirects: tuple[str, ...] = ()
    #: The id of the secret with the users who may log in; empty if everybody is served.
    auth: str = ""
    #: The networks, in CIDR notation, of the clients that are served; empty means all.
    allow: tuple[str, ...] = ()
    #: Whether a cookie keeps each client on one task.
    sticky: bool = False
    #: How long a task may be silent; 0 means the proxy's default.
    timeout_s: int = 0

    @property
    def is_protected(self) -> bool:
        """Whether the domains need a login, or admit only clients from some networks."""
        return bool(self.auth or self.allow)


class DomainTarget(Object, frozen=True):
    """The ports and the protocol with which the proxy reaches a task. Each task keeps its own, because an update
    may change them together with the image.
    """

    #: The port for each domain that names one, by ``NAME[/PATH]``.
    ports: dict[str, int] = {}
    #: Whether the task speaks HTTP/2 without TLS, as gRPC servers do.
    is_h2c: bool = False


class HttpsSettings(Object, frozen=True):
    """The swarm's settings for HTTPS: where certificates come from, and how the proxy treats requests."""

    #: The contact of the ACME account. Setting it is the user's consent to the CA's terms.
    acme_email: str = ""
    #: The URL of the CA's ACME directory; empty means Let's Encrypt.
    acme_directory: str = ""
    #: The PEM roots that the directory's server is verified with; empty means the system's.
    acme_ca: str = ""
    #: The networks, in CIDR notation, of load balancers whose forwarding headers are believed.
    trusted_proxies: tuple[str, ...] = ()
    access_log: bool = False
