"""Reads the users who may log in to password-protected domains, from the newest version of each htpasswd secret.
Pure.
"""

from contextlib import suppress

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.htpasswd import read_htpasswd
from pyswarm.common.types.domain_status import DomainProblem, DomainState
from pyswarm.manager.consensus.state import View


def served_passwords(view: View) -> dict[str, dict[str, str]]:
    """Returns the users and password hashes of each secret that protects a domain, by the secret's ID, for
    ``ProxySettings.passwords``. A secret that cannot be read is left out, so its domains admit nobody.
    """
    passwords = {}
    for secret_id in {service.endpoint.domain_options.auth for service in view.services.values()} - {""}:
        with suppress(InvalidArgument):
            passwords[secret_id] = _users(view, secret_id)
    return passwords


def why_passwords(view: View, secret_id: str) -> DomainProblem | None:
    """Returns the problem of a password-protected domain if its htpasswd secret is gone or cannot be parsed, so
    that nobody can log in. That can happen after an automatic rollback to a secret that has changed since. Returns
    None if the secret is usable.
    """
    try:
        _users(view, secret_id)
    except InvalidArgument as exc:
        text = "nobody can log in: clients get 503"
        return DomainProblem(
            DomainState.UNAVAILABLE, text, f"the secret {exc}", "'pyswarm secret update' replaces it"
        )
    return None


def _users(view: View, secret_id: str) -> dict[str, str]:
    versions = view.secrets.versions(secret_id)
    if not versions:
        raise InvalidArgument("is gone")
    return read_htpasswd(versions[-1].spec.data)
