"""Computes how a wildcard domain affects the routes and certificates of the exact names that it covers. Pure."""

from collections.abc import Mapping

from msgspec.structs import replace

from pyswarm.common.domains.labels import wildcard_of
from pyswarm.common.types import Domain
from pyswarm.overlay.proxy.state import RSA_MARK, ProxyBackend


def with_inherited_paths(backends: dict[int, ProxyBackend]) -> dict[int, ProxyBackend]:
    """Returns haproxy's backends with additional domains. A backend that serves a path of a wildcard, such as
    ``*.example.com/api``, also gets that path on each exact name that some backend serves and that has one label
    in place of the star, such as ``www.example.com``. The exception is a path that one of the exact name's own
    paths covers.

    So haproxy has to look up a request's path under a single name only, also when it checks for other spellings of
    a password-protected path.
    """
    exact: dict[str, dict[str, list[str]]] = {}
    for domain in (domain for backend in backends.values() for domain in backend.domains):
        if wildcard := wildcard_of(domain.name):
            exact.setdefault(wildcard, {}).setdefault(domain.name, []).append(f"{domain.path}/")

    def extended(backend: ProxyBackend) -> ProxyBackend:
        inherited = [
            Domain(name, domain.path)
            for domain in backend.domains
            for name, paths in exact.get(domain.name, {}).items()
            if not f"{domain.path}/".startswith(tuple(paths))
        ]
        return replace(backend, domains=(*backend.domains, *inherited)) if inherited else backend

    return {number: extended(backend) for number, backend in backends.items()}


def exclusions(certificates: Mapping[str, str]) -> dict[str, list[str]]:
    """Returns, for each wildcard, the exact names for which its certificate must not be shown: those that have an
    RSA certificate of their own. haproxy would prefer a wildcard with an ECDSA key to an exact name with an RSA
    key.
    """
    found: dict[str, list[str]] = {}
    for name in sorted(name for name, version in certificates.items() if version.endswith(RSA_MARK)):
        if wildcard_of(name) in certificates:
            found.setdefault(wildcard_of(name), []).append(name)
    return found
