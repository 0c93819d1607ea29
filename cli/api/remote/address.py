"""The parts of a ``tcp://`` or ``ssh://`` URL."""

import re
from typing import NamedTuple
from urllib.parse import unquote, urlsplit

from pyswarm.cli.shared.errors import CliError
from pyswarm.common.text import has_control_characters

#: ssh puts these names into the shell commands of its configuration, such as ProxyCommand.
_NAME = re.compile(r"(?!-)[\w.:@%+-]+")


class Address(NamedTuple):
    """Parts that the URL leaves out are empty, or 0."""

    user: str
    host: str
    port: int
    path: str


def parse_address(url: str) -> Address:
    """Raises CliError."""
    if re.match(r"\w+://[^/@]*:[^/]*@", url):
        raise CliError("invalid host: a password in the URL is not supported; use a key or a certificate")
    try:
        parts = urlsplit(url)
        address = Address(
            unquote(parts.username or ""), parts.hostname or "", parts.port or 0, unquote(parts.path)
        )
    except ValueError as exc:
        raise CliError(f"invalid host {url}: {exc}") from exc
    if not _NAME.fullmatch(address.host):
        raise CliError(f"invalid host {url}: it needs a valid hostname or IP address")
    if address.user and not _NAME.fullmatch(address.user):
        raise CliError(f"invalid host {url}: set such a user name with User in ssh's configuration")
    if parts.query or parts.fragment or has_control_characters(address.path):
        raise CliError(f"invalid host {url}: only the path of a socket may follow the port")
    # The patterns in ssh's configuration tell capitals from small letters, and urlsplit does not keep them.
    start = parts.netloc.lower().rfind(address.host.lower())
    return address._replace(host=parts.netloc[start : start + len(address.host)], path=address.path.rstrip("/"))
