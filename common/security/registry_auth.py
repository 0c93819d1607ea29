"""Credentials for registries, as Docker's clients send them in the header ``X-Registry-Auth``. Pure."""

import base64
import json

from pyswarm.common.docker.image import HUB, is_image_reference, registry_of
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt

AUTH_HEADER = "X-Registry-Auth"
#: What Docker's clients and engines call their own registry where credentials are concerned.
_HUB_ADDRESS = "https://index.docker.io/v1/"
#: The fields of the header that hold credentials. Any one of them is enough to log in.
_SECRETS = ("password", "identitytoken", "registrytoken", "auth")


def address_of(registry: str) -> str:
    """Returns the server address under which Docker keeps the credentials of a registry: a fixed URL for Docker
    Hub, and otherwise the registry's name.
    """
    return _HUB_ADDRESS if registry == HUB else registry


def encoded_auth(**fields: str) -> str:
    """Encodes credentials as the value of the header ``X-Registry-Auth``. Fields without a value are left out."""
    given = {name: value for name, value in fields.items() if value}
    return base64.urlsafe_b64encode(json.dumps(given).encode()).decode()


def is_blank(value: str) -> bool:
    """Returns whether the value of ``X-Registry-Auth`` has no credentials, as clients send it for users who are
    not logged in. A value that cannot be decoded does not count as blank.
    """
    try:
        given = json.loads(base64.urlsafe_b64decode(value)) if value else {}
    except (ValueError, RecursionError):
        return False
    # The engine takes the keys in any letter case.
    return isinstance(given, dict) and not any(text for key, text in given.items() if key.casefold() in _SECRETS)


def registry_named(text: str) -> str:
    """Returns the host of the registry that a user means by a name or a URL. An empty text means Docker Hub.

    Raises InvalidArgument for a name that no image's registry can have.
    """
    host = text.removeprefix("https://").removeprefix("http://").partition("/")[0]
    if not text or host in (HUB, "index.docker.io"):
        return HUB
    image = f"{host}/image"
    if not is_image_reference(image) or registry_of(image) != host:
        raise InvalidArgument(
            f'"{excerpt(text)}" is no registry: its name must have a dot or a port, or be localhost'
        )
    return host
