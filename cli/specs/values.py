"""Parses the values of various service options, such as ``--ulimit``, ``--host`` and ``--device``, mostly as
Docker does.
"""

from __future__ import annotations

import ipaddress
import os
import re
from collections.abc import Callable
from typing import TYPE_CHECKING

from pyswarm.cli.parsing.base import ParsedType
from pyswarm.cli.shared.units import parse_duration, parse_int, parse_size, parse_uint
from pyswarm.common.text import is_number

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import (
        Dependency,
        DeviceMapping,
        DeviceRate,
        GenericResource,
        PlacementPreference,
        Ulimit,
    )


_ULIMITS = (
    "core", "cpu", "data", "fsize", "locks", "memlock", "msgqueue", "nice", "nofile", "nproc", "rss", "rtprio",
    "rttime", "sigpending", "stack",
)  # fmt: skip
_DOMAIN_PART = "[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?"
_DOMAIN = re.compile(rf"({_DOMAIN_PART}(?:\.{_DOMAIN_PART})*)\.?")
_MAX_DOMAIN_CHARS = 254
_MAX_INT64 = 2**63 - 1
_BLANKS = " \t"
CONDITIONS = ("started", "healthy", "completed")
#: The engine replaces this by the host's own address.
_HOST_GATEWAY = "host-gateway"


def parse_label(text: str) -> str:
    """Checks ``KEY[=VALUE]`` and returns it unchanged; raises ValueError for an invalid key."""
    key = text.partition("=")[0].lstrip(_BLANKS)
    if not key:
        raise ValueError(f"invalid label '{text}': empty name")
    if any(blank in key for blank in _BLANKS):
        raise ValueError(f"label '{key}' contains whitespaces")
    return text


def parse_address(text: str) -> str:
    """Parses an IP address, and returns its normalized text. Raises ValueError."""
    try:
        return str(ipaddress.ip_address(text.strip()))
    except ValueError:
        raise ValueError(f"IP address is not correctly formatted: {text}") from None


def parse_search_domain(text: str) -> str:
    """Checks a DNS search domain, and returns it without a final dot. ``.`` alone means none, and is returned as
    it is.
    """
    text = text.strip(" ")
    if text == ".":
        return text
    match = _DOMAIN.fullmatch(text.rstrip())
    if match is None or not re.search("[a-zA-Z]", text) or len(match[1]) > _MAX_DOMAIN_CHARS:
        raise ValueError(f"{text} is not a valid domain")
    return match[1]


def parse_host(text: str) -> str:
    """Parses ``HOST:IP`` or ``HOST=IP``, and returns the line of a hosts file, ``IP HOST``. Raises ValueError."""
    separator = "=" if "=" in text else ":"
    name, found, ip = text.partition(separator)
    if not found or not name:
        raise ValueError(f'bad format for add-host: "{text}"')
    if ip != _HOST_GATEWAY:
        ip = ip[1:-1] if ip.startswith("[") and ip.endswith("]") else ip
        try:
            parse_address(ip)
        except ValueError:
            raise ValueError(f'invalid IP address in add-host: "{ip}"') from None
    return f"{ip} {name}"


def parse_ulimit(text: str) -> Ulimit:
    """Parses ``NAME=SOFT[:HARD]`` into the API's ulimit. -1 means unlimited. Raises ValueError."""
    name, separator, values = text.partition("=")
    if not separator:
        raise ValueError(f"invalid ulimit argument: {text}")
    if name not in _ULIMITS:
        raise ValueError(f"invalid ulimit type: {name}")
    parts = values.split(":")
    if len(parts) > 2:
        raise ValueError(f"too many limit value arguments - {values}, can only have up to two, `soft[:hard]`")
    soft, hard = parse_int(parts[0]), parse_int(parts[-1])
    if hard != -1 and (soft == -1 or soft > hard):
        shown = f"soft: -1 (unlimited), hard: {hard}" if soft == -1 else f"{soft} > {hard}"
        raise ValueError(f"ulimit soft limit must be less than or equal to hard limit: {shown}")
    return {"Name": name, "Soft": soft, "Hard": hard}


def parse_sysctl(text: str) -> tuple[str, str]:
    """Parses a kernel parameter ``KEY=VALUE``, and returns the key and the value. Raises ValueError."""
    key, separator, value = text.partition("=")
    if not separator or not key or any(blank in key for blank in _BLANKS):
        raise ValueError("expected KEY=VALUE, such as net.core.somaxconn=1024")
    return key, value


def parse_log_option(text: str) -> tuple[str, str]:
    """Parses ``KEY=VALUE``, and returns the key and the value. As with Docker, a key alone takes its value from
    the environment.
    """
    key, separator, value = text.partition("=")
    if not key:
        raise ValueError(f"invalid environment variable: {text}")
    return key, value if separator else os.environ.get(key, "")


def parse_generic_resource(text: str) -> GenericResource:
    """Parses ``KIND=NUMBER`` into the API's reservation of a user-defined resource. Raises ValueError."""
    kind, separator, value = text.partition("=")
    if not separator or not kind or not value:
        raise ValueError(f"invalid generic-resource format `{text}` expected `name=value`")
    if re.fullmatch(r"-[0-9]+", value):
        raise ValueError(f"cannot ask for negative resource {kind}")
    if not is_number(value) or int(value) > _MAX_INT64:
        raise ValueError(
            f"invalid generic-resource request `{text}`, Named Generic Resources is not supported for service "
            "create or update"
        )
    return {"DiscreteResourceSpec": {"Kind": kind, "Value": int(value)}}


def parse_preference(text: str) -> PlacementPreference:
    """Parses ``spread=node.labels.NAME`` into the API's placement preference. Raises ValueError."""
    strategy, separator, over = text.partition("=")
    if not separator or not strategy:
        raise ValueError('placement preference must be of the format "<strategy>=<arg>"')
    if strategy != "spread":
        raise ValueError(f"unsupported placement preference {strategy} (only spread is supported)")
    return {"Spread": {"SpreadDescriptor": over}}


def parse_device(text: str) -> DeviceMapping:
    """Parses ``HOST[:CONTAINER][:PERMISSIONS]`` into the API's device mapping. Raises ValueError.

    The permissions are letters of ``rwm``, and all three by default.
    """
    host, *rest = text.split(":")
    permissions = "rwm"
    if rest and _are_permissions(rest[-1]):
        permissions = rest.pop()
    container = rest.pop(0) if rest else host
    if rest or not (host.startswith("/") and container.startswith("/")):
        raise ValueError("expected HOST[:CONTAINER][:PERMISSIONS], such as /dev/fuse or /dev/sda:/dev/xvda:r")
    return {"PathOnHost": host, "PathInContainer": container, "CgroupPermissions": permissions}


def _are_permissions(text: str) -> bool:
    return bool(text) and set(text) <= set("rwm") and len(set(text)) == len(text)


def _rate(text: str, parse: Callable[[str], int], unit: str) -> DeviceRate:
    path, separator, rate = text.rpartition(":")
    if not separator or not path.startswith("/"):
        raise ValueError(f"expected PATH:RATE, such as /dev/sda:{unit}")
    amount = parse(rate)
    if amount <= 0:
        raise ValueError(f"the rate for {path} must be positive")
    return {"Path": path, "Rate": amount}


def parse_byte_rate(text: str) -> DeviceRate:
    """Parses ``PATH:BYTES``, such as ``/dev/sda:1mb``, into the API's limit on a device's bytes per second."""
    return _rate(text, parse_size, "1mb")


def parse_operation_rate(text: str) -> DeviceRate:
    """Parses ``PATH:NUMBER`` into the API's limit on a device's operations per second."""
    return _rate(text, parse_uint, "1000")


def parse_dependency(text: str) -> Dependency:
    """Parses ``SERVICE[:started|healthy|completed]`` into the API's dependency. The default condition is
    ``started``.
    """
    service, separator, condition = text.partition(":")
    if not service or (separator and condition not in CONDITIONS):
        raise ValueError(f"expected SERVICE[:{'|'.join(CONDITIONS)}]")
    return {"Service": service, "Condition": condition or "started"}


def parse_swap(text: str) -> int:
    """Parses a number of bytes; -1 means unlimited."""
    return -1 if text == "-1" else parse_size(text)


def parse_positive_duration(text: str) -> int:
    """Parses a duration, and returns it in nanoseconds. Zero is allowed, and a negative duration raises
    ValueError.
    """
    found = parse_duration(text)
    if found < 0:
        raise ValueError("duration cannot be negative")
    return found


def _between(lowest: int, highest: int, what: str) -> Callable[[str], int]:
    def parse(text: str) -> int:
        number = parse_int(text)
        if not lowest <= number <= highest:
            raise ValueError(f"invalid {what} {number}: it must be from {lowest} to {highest}")
        return number

    return parse


def _security_option(text: str) -> str:
    name, separator, value = text.partition("=")
    if text != "no-new-privileges" and (not name or not separator or not value):
        raise ValueError("expected NAME=VALUE, or no-new-privileges")
    return text


LABEL = ParsedType("label", parse_label)
ADDRESS = ParsedType("ip", parse_address)
SEARCH_DOMAIN = ParsedType("domain", parse_search_domain)
HOST = ParsedType("host", parse_host)
ULIMIT = ParsedType("ulimit", parse_ulimit)
SYSCTL = ParsedType("sysctl", parse_sysctl)
LOG_OPTION = ParsedType("option", parse_log_option)
GENERIC_RESOURCE = ParsedType("resource", parse_generic_resource)
PREFERENCE = ParsedType("pref", parse_preference)
DEVICE = ParsedType("device", parse_device)
BYTE_RATE = ParsedType("rate", parse_byte_rate)
OPERATION_RATE = ParsedType("rate", parse_operation_rate)
DEPENDENCY = ParsedType("dependency", parse_dependency)
SWAP = ParsedType("bytes", parse_swap)
POSITIVE_DURATION = ParsedType("duration", parse_positive_duration)
SWAPPINESS = ParsedType("int", _between(-1, 100, "memory swappiness"))
SECURITY_OPTION = ParsedType("option", _security_option)
