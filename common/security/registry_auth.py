"""Credentials for registries, as Docker's clients send them in the header ``X-Registry-Auth``. Pure."""

import base64
import json

from pyswarm.common.docker.image import HUB, is_image_reference, registry_of
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt

AUTH_HEADER = "X-Registry-Auth"
#: What Docker's clients and engines call their own registry where credentials are concerned.
_HUB_ADDRESS = "https://index.docker.io/v1/"
#: The fields of which each is enough to be let in.
_SECRETS = ("password", "identitytoken", "registrytoken", "auth")


def address_of(registry: str) -> str:
    """The name of a registry in credentials."""
    return _HUB_ADDRESS if registry == HUB else registry


def encoded_auth(**fields: str) -> str:
    """The header's value. Fields without a value are left out."""
    given = {name: value for name, value in fields.items() if value}
    return base64.urlsafe_b64encode(json.dumps(given).encode()).decode()


def is_blank(value: str) -> bool:
    """Whether a header lets nobody in: clients send one without credentials for users who are not logged in."""
    try:
        given = json.loads(base64.urlsafe_b64decode(value)) if value else {}
    except (ValueError, RecursionError):
        return False
    return isinstance(given, dict) and not any(given.get(name) for name in _SECRETS)


def registry_named(text: str) -> str:
    """The registry that a user means: Docker's own if ``text`` is empty, else a host, perhaps in a URL. Raises
    InvalidArgument for a name that no image's registry can have."""
    host = text.removeprefix("https://").removeprefix("http://").partition("/")[0]
    if not text or host in (HUB, "index.docker.io"):
        return HUB
    image = f"{host}/image"
    if not is_image_reference(image) or registry_of(image) != host:
        raise InvalidArgument(
            f'"{excerpt(text)}" is no registry: its name must have a dot or a port, or be localhost'
        )
    return host
