"""The domains under which the proxy serves services, and the swarm's settings for HTTPS."""

from typing import Annotated

from pyswarm.common.types.base import Object, Since


class Domain(Object, frozen=True, order=True):
    """A name, and the path below it that a service answers for, as ``common.domains.labels`` normalizes them.

    ``name`` is ASCII in lower case, without a trailing dot, and may begin with ``*.``. ``path`` is empty for the
    whole name; otherwise it begins with a slash and does not end with one.
    """

    name: Annotated[str, Since(5, when=lambda name: name.startswith("*."))]
    path: str = ""

    def __str__(self) -> str:
        return self.name + self.path


class ClosedPath(Object, frozen=True):
    """A protected path that has lost its service. The proxy refuses its requests, which would otherwise go to the
    service of a shorter path. ``service_name`` and ``stack`` are those of the service that had it."""

    domain: Domain
    service_name: str
    stack: str = ""


class DomainOptions(Object, frozen=True):
    """How the proxy treats the requests for a service's domains."""

    #: Those of its domains that only redirect to the first one's name. They have no path.
    redirects: tuple[str, ...] = ()
    #: The id of the secret with the users who may log in; empty if everybody is served.
    auth: str = ""
    #: The networks, in CIDR notation, of the clients that are served; empty means all.
    allow: tuple[str, ...] = ()
    sticky: bool = False
    #: How long a task may be silent; 0 means the proxy's default.
    timeout_s: int = 0

    @property
    def is_protected(self) -> bool:
        """Whether some clients are refused."""
        return bool(self.auth or self.allow)


class DomainTarget(Object, frozen=True):
    """How the proxy reaches a task. Each task keeps its own, as an update may change it with the image."""

    #: The port for each domain that names one, by ``NAME[/PATH]``.
    ports: dict[str, int] = {}
    is_h2c: bool = False


class HttpsSettings(Object, frozen=True):
    """Where certificates come from, and how the proxy treats requests."""

    #: The contact of the ACME account. Setting it is the user's consent to the CA's terms.
    acme_email: str = ""
    #: The URL of the CA's ACME directory; empty means Let's Encrypt.
    acme_directory: str = ""
    #: The PEM roots that the directory's server is verified with; empty means the system's.
    acme_ca: str = ""
    #: The networks, in CIDR notation, of load balancers whose forwarding headers are believed.
    trusted_proxies: tuple[str, ...] = ()
    access_log: bool = False
