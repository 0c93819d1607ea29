"""The state of a domain, in a form that clients can show. Made on request, never stored."""

from datetime import datetime
from enum import StrEnum

from pyswarm.common.types.base import Object


class DomainState(StrEnum):
    """The state of a domain as its clients experience it, from the best to the worst."""

    READY = "ready"
    #: Requests are served, but something needs attention.
    WARNING = "warning"
    #: The certificate is on its way.
    PENDING = "pending"
    #: There is no valid certificate from the intended issuer.
    FAILED = "failed"
    #: Requests are not served, for example because no proxy or no task takes them.
    UNAVAILABLE = "unavailable"
    #: A protected path has no service any more, and every request is refused.
    CLOSED = "closed"


class IssuerKind(StrEnum):
    """Where a certificate came from."""

    NONE = ""
    SWARM = "swarm"
    ACME = "acme"
    SECRET = "secret"  # noqa: S105 - a kind, not a password


class DomainProblem(Object, frozen=True):
    """One problem of a service's domain, such as a missing certificate, with advice for the user. ``state`` is the
    state that this problem gives the domain, such as ``failed``.
    """

    state: DomainState
    text: str
    #: The words of the CA or of a host.
    detail: str = ""
    #: What the user can do.
    hint: str = ""
    #: When the next attempt is made.
    due: datetime | None = None


class DomainStatus(Object, frozen=True):
    """The state of one domain of a service, with its certificate and its problems.

    ``issuer``, ``issuer_name`` and ``not_after`` describe the certificate that the proxies serve.
    """

    name: str
    path: str
    #: Empty for a closed path, whose ``service_name`` is that of the service that had the path.
    service_id: str
    service_name: str
    #: The ports on which the healthy tasks get the requests.
    ports: tuple[int, ...]
    issuer: IssuerKind
    issuer_name: str
    not_after: datetime | None
    state: DomainState
    #: The worst problem comes first.
    problems: tuple[DomainProblem, ...]
    #: The name to which clients are sent instead, if the domain is a redirect.
    redirect: str = ""


class ListeningPort(Object, frozen=True):
    """A TCP port on which a container listens."""

    port: int
    is_loopback: bool
