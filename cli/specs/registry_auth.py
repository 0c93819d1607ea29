"""Reads the credentials for an image's registry, as ``docker login`` has stored them, for
``--with-registry-auth``.

Credentials that may exist but cannot be read are an error, because an update with empty credentials removes those
of the service.
"""

import base64
import json
import os
import subprocess
from pathlib import Path
from typing import Any

from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.input_files import MAX_SETTINGS_BYTES, read_file
from pyswarm.common.docker.image import registry_of
from pyswarm.common.security.registry_auth import address_of, encoded_auth
from pyswarm.common.text import one_line

_HELPER_TIMEOUT_S = 30.0
#: By Docker's convention, a credential helper prints this for a registry that it has no credentials for.
_NOT_FOUND = "credentials not found in native keychain"
_VARIABLE = "DOCKER_AUTH_CONFIG"
_FIELDS = ("username", "password", "identitytoken", "registrytoken")


def registry_auth(image: str) -> str:
    """Returns the value of the header ``X-Registry-Auth`` with the user's credentials for the image's registry.

    The credentials in it are empty if the user has none. Raises CliError.
    """
    address = address_of(registry_of(image))
    return encoded_auth(**credentials(address), serveraddress=address)


def credentials(address: str) -> dict[str, str]:
    """Returns the user's credentials for a registry, from ``DOCKER_AUTH_CONFIG``, or else from Docker's
    ``config.json`` or the credential helper that this file names.

    The result has fields such as ``username`` and ``password``, whose values may be empty. It has no fields if the
    registry has no entry. Raises CliError.
    """
    return _from_environment(address) or _from_file(address)


def _from_environment(address: str) -> dict[str, str]:
    try:
        return _stored(_decode(os.environ.get(_VARIABLE, "")), address)
    except ValueError as exc:
        raise CliError(f"cannot read {_VARIABLE}: {exc}") from None


def _from_file(address: str) -> dict[str, str]:
    path = Path(os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker"), "config.json")
    try:
        config = _decode(read_file(path, MAX_SETTINGS_BYTES))
        helper = _object(config, "credHelpers").get(address, _string(config, "credsStore"))
        return _from_helper(helper, address) if helper else _stored(config, address)
    except FileNotFoundError:
        return {}
    except (OSError, ValueError) as exc:
        raise CliError(f"cannot read {path}: {getattr(exc, 'strerror', None) or exc}") from None


def _stored(config: dict[str, Any], address: str) -> dict[str, str]:
    """Returns a registry's credentials from the ``auths`` of a Docker configuration, or an empty dictionary.

    The keys of ``auths`` may be URLs. Raises ValueError.
    """
    auths = _object(config, "auths")
    key = address if address in auths else next((key for key in auths if _host(key) == _host(address)), None)
    if key is None:
        return {}
    entry = _object(auths, key)
    found = {name: _string(entry, name) for name in _FIELDS}
    if auth := _string(entry, "auth"):
        try:
            user, password = base64.b64decode(auth).decode().split(":", 1)
        except ValueError:
            raise ValueError(f'"auth" of {key} is not USER:PASSWORD in base64') from None
        found.update(username=user, password=password.strip("\0"))
    return found


def _host(address: str) -> str:
    return address.split("://", 1)[-1].partition("/")[0]


def _from_helper(helper: str, address: str) -> dict[str, str]:
    """Runs the credential helper ``docker-credential-HELPER``, and returns its credentials for a registry, if it
    has any.

    Raises CliError. The helper's output is secret, so an error quotes it only if the helper has failed.
    """
    program = f"docker-credential-{helper}"
    try:
        done = subprocess.run(
            (program, "get"), input=address.encode(), capture_output=True, timeout=_HELPER_TIMEOUT_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as exc:
        raise CliError(f"cannot run {program}: {getattr(exc, 'strerror', None) or 'it does not answer'}") from exc
    if done.returncode != 0:
        reason = (done.stdout.strip() or done.stderr.strip()).decode(errors="replace")
        if reason == _NOT_FOUND:
            return {}
        reason = one_line(reason, 200) or f"exit code {done.returncode}"
        raise CliError(f"{program} cannot get the credentials of {address}: {reason}")
    try:
        found = _decode(done.stdout)
        user, secret = _string(found, "Username"), _string(found, "Secret")
    except ValueError as exc:
        raise CliError(f"cannot read the output of {program}: {exc}") from None
    return {"identitytoken": secret} if user == "<token>" else {"username": user, "password": secret}


def _decode(text: str | bytes) -> dict[str, Any]:
    """Decodes a JSON object. Blank text gives an empty object. Raises ValueError, which quotes none of the
    text.
    """
    try:
        found = json.loads(text) if text.strip() else {}
    except (ValueError, RecursionError):
        raise ValueError("it is not JSON") from None
    if not isinstance(found, dict):
        raise ValueError("it is not a JSON object")
    return found


def _member(parent: dict[str, Any], name: str) -> Any:
    """Returns the value of a key regardless of its case, as Docker's JSON decoder finds it, or None."""
    return parent.get(name, next((value for key, value in parent.items() if key.lower() == name.lower()), None))


def _object(parent: dict[str, Any], name: str) -> dict[str, Any]:
    value = _member(parent, name)
    if not isinstance(value, dict | None):
        raise ValueError(f'"{name}" must be an object')
    return value or {}


def _string(parent: dict[str, Any], name: str) -> str:
    value = _member(parent, name)
    if not isinstance(value, str | None):
        raise ValueError(f'"{name}" must be a string')
    return value or ""
