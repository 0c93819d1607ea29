"""Parses and validates ``tcp://`` and ``ssh://`` URLs."""

import re
from typing import NamedTuple
from urllib.parse import unquote, urlsplit

from pyswarm.cli.shared.errors import CliError
from pyswarm.common.text import has_control_characters

#: A valid host or user name. The pattern is strict because ssh puts these names into the shell commands of its
#: configuration, such as ProxyCommand.
_NAME = re.compile(r"(?!-)[\w.:@%+-]+")


class Address(NamedTuple):
    """The user, host, port and socket path of a URL. A part that the URL leaves out is empty, or 0 for the
    port.
    """

    user: str
    host: str
    port: int
    path: str


def parse_address(url: str) -> Address:
    """Splits a ``tcp://`` or ``ssh://`` URL into its parts. Raises CliError if the URL is malformed or has a
    password.
    """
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
    # The patterns in ssh's configuration are case-sensitive, but urlsplit returns the host in lower case.
    start = parts.netloc.lower().rfind(address.host.lower())
    return address._replace(host=parts.netloc[start : start + len(address.host)], path=address.path.rstrip("/"))
