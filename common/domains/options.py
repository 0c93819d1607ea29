"""Reads the values of the labels ``pyswarm.domain.*``. Pure, and shared by the client and the managers.

Every function that parses raises InvalidArgument for an invalid value.
"""

import math
from ipaddress import IPv6Network
from typing import Final

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt, is_number
from pyswarm.common.types import SECOND_NS
from pyswarm.common.values.durations import parse_duration
from pyswarm.common.values.ip_networks import parse_network

MAX_TIMEOUT_S: Final = 24 * 3600

_MAPPED_IPV4 = IPv6Network("::ffff:0:0/96")


def parse_port(text: str) -> int:
    """Parses the number of the port on which a domain's tasks serve HTTP."""
    if not is_number(text) or len(text) > 5 or not 1 <= int(text) <= 65_535:
        raise _invalid("port", text, "it must be a number from 1 to 65535")
    return int(text)


def parse_secret_name(option: str, text: str) -> str:
    """Checks and returns the name of the secret for the domain option ``certificate`` or ``auth``. Raises
    InvalidArgument for a name with a version, such as ``tok@2``, and for a text with a colon, which may be a login
    ``user:hash``.
    """
    if ":" in text:  # Other proxies take "user:hash" here, which no message should repeat.
        raise InvalidArgument(f"invalid domain {option}: give the name of a secret, not its content")
    if "@" in text:
        raise _invalid(option, text, "give the name of the secret without a version, as the newest one is used")
    return text


def parse_allow(text: str, setting: str = "domain allow") -> tuple[str, ...]:
    """Parses a list of IP addresses and networks, and returns the networks in CIDR notation, each once. Errors
    name the ``setting``.
    """
    parts = text.replace(",", " ").split()
    if not parts:
        raise _invalid_setting(setting, text, "give IP addresses or networks, with commas between them")
    return tuple(dict.fromkeys(_network(part, setting) for part in parts))


def _network(text: str, setting: str) -> str:
    try:
        network = parse_network(text)
    except ValueError as exc:
        raise _invalid_setting(setting, text, str(exc)) from exc
    if isinstance(network, IPv6Network) and network.subnet_of(_MAPPED_IPV4):
        raise _invalid_setting(setting, text, "give an IPv4 address without ::ffff:")
    return str(network)


def parse_sticky(text: str) -> bool:
    """Parses ``true`` or ``false`` for the option that keeps each client on one task."""
    if text.lower() not in ("true", "false"):
        raise _invalid("sticky", text, "it must be true or false")
    return text.lower() == "true"


def parse_timeout_s(text: str) -> int:
    """Parses a domain's timeout, a duration from 1s to 24h, and returns it in seconds, rounded up."""
    try:
        seconds = parse_duration(text) / SECOND_NS
    except ValueError:
        seconds = 0
    if not 1 <= seconds <= MAX_TIMEOUT_S:
        raise _invalid("timeout", text, "give a duration from 1s to 24h, such as 30m")
    return math.ceil(seconds)


def parse_is_h2c(text: str) -> bool:
    """Parses a domain's protocol, and returns True for ``h2c`` (HTTP/2 without TLS) and False for ``http``."""
    if text.lower() not in ("http", "h2c"):
        raise _invalid("protocol", text, "it must be http, or h2c for HTTP/2 without TLS, as gRPC uses")
    return text.lower() == "h2c"


def parse_ignores_errors(text: str) -> bool:
    """Parses whether responses with a 5xx status cause a warning, and returns True for ``ignore`` and False for
    ``warn``.
    """
    if text.lower() not in ("warn", "ignore"):
        raise _invalid("errors", text, "it must be warn, or ignore for no warning about 5xx responses")
    return text.lower() == "ignore"


def empty_protection(label: str) -> str:
    """Returns the error message for a label that restricts access, such as ``pyswarm.domain.auth``, but has an
    empty value. That happens, for example, when a variable in a Compose file was not set.
    """
    return f"the label {label} is empty, which protects nothing: give it a value, or remove it"


def _invalid(option: str, text: str, reason: str) -> InvalidArgument:
    return _invalid_setting(f"domain {option}", text, reason)


def _invalid_setting(setting: str, text: str, reason: str) -> InvalidArgument:
    return InvalidArgument(f'invalid {setting} "{excerpt(text)}": {reason}')
