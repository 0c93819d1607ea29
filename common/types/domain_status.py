"""The state of a domain, in a form that clients can show. Made on request, never stored."""

from datetime import datetime
from enum import StrEnum

from pyswarm.common.types.base import Object


class DomainState(StrEnum):
    """What clients of a domain experience, from the best to the worst."""

    READY = "ready"
    #: Requests are served, but something needs attention.
    WARNING = "warning"
    #: The certificate is on its way.
    PENDING = "pending"
    #: There is no valid certificate from the intended issuer.
    FAILED = "failed"
    #: No proxy or no task takes the requests.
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
    """Why a domain is in ``state``. ``detail`` has the words of the CA or of a host, ``hint`` says what helps, and
    ``due`` is the time of the next attempt."""

    state: DomainState
    text: str
    detail: str = ""
    hint: str = ""
    due: datetime | None = None


class DomainStatus(Object, frozen=True):
    """One domain of a service. ``issuer``, ``issuer_name`` and ``not_after`` describe the certificate that the
    proxies serve. ``ports`` are those of the healthy tasks. ``problems`` has the worst first. ``redirect``
    is the name to which clients are sent instead. A closed path has no ``service_id``, and the name of the service
    that had it."""

    name: str
    path: str
    service_id: str
    service_name: str
    ports: tuple[int, ...]
    issuer: IssuerKind
    issuer_name: str
    not_after: datetime | None
    state: DomainState
    problems: tuple[DomainProblem, ...]
    redirect: str = ""


class ListeningPort(Object, frozen=True):
    """A TCP port on which a container listens."""

    port: int
    is_loopback: bool
