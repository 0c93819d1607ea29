"""The domains under which the proxy serves services, and the swarm's settings for HTTPS."""

from pyswarm.common.types.base import Object


class Domain(Object, frozen=True, order=True):
    """A name, and the path below it that a service answers for, as ``common.domains`` normalizes them.

    ``name`` is ASCII in lower case, without a trailing dot. ``path`` is empty for the whole name; otherwise it
    begins with a slash and does not end with one.
    """

    name: str
    path: str = ""

    def __str__(self) -> str:
        return self.name + self.path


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
