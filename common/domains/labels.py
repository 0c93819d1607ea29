"""Reads the labels that give a service its domains. Pure, and shared by the client and the managers.

Every function that parses raises InvalidArgument for invalid text. Except for the star of a wildcard, a parsed
domain name has only letters, digits, hyphens and dots, so it is safe in haproxy's configuration, maps and runtime
API, and in a file name. A parsed path may also have ``/``, ``_`` and ``~``.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Final, NamedTuple, TypeVar

from pyswarm.common.docker.labels import (
    DOMAIN_ALLOW_LABEL,
    DOMAIN_AUTH_LABEL,
    DOMAIN_CERTIFICATE_LABEL,
    DOMAIN_ERRORS_LABEL,
    DOMAIN_LABEL,
    DOMAIN_PORT_LABEL,
    DOMAIN_PROTOCOL_LABEL,
    DOMAIN_REDIRECT_LABEL,
    DOMAIN_STICKY_LABEL,
    DOMAIN_TIMEOUT_LABEL,
    PROTECTION_LABELS,
)
from pyswarm.common.domains.options import (
    parse_allow,
    parse_ignores_errors,
    parse_is_h2c,
    parse_port,
    parse_secret_name,
    parse_sticky,
    parse_timeout_s,
)
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import MAX_HOSTNAME_CHARS, excerpt
from pyswarm.common.types import Domain, DomainOptions, DomainTarget, Node, ServiceSpec

T = TypeVar("T")

#: The node label that, when ``false``, keeps the proxy off a host.
PROXY_LABEL: Final = "pyswarm.proxy"

#: The TCP ports on which the proxy listens.
PROXY_PORTS: Final = (80, 443)
MAX_DOMAINS: Final = 100
MAX_PATH_CHARS: Final = 255

_NAME_PART = re.compile(r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?")
_PATH_SEGMENT = re.compile(r"[A-Za-z0-9._~-]+")
#: These domains and the names below them are not in the public DNS: RFC 6761, 6762, 8375 and 9476, and what ICANN
#: does not delegate.
_PRIVATE_SUFFIXES = (
    *(".test", ".localhost", ".example", ".invalid", ".local", ".home.arpa", ".alt"),
    *(".internal", ".lan", ".home", ".corp", ".localdomain"),
)


class DomainLabels(NamedTuple):
    """The parsed ``pyswarm.domain`` labels of a service: its domains, and how the proxy serves them."""

    #: The domains that only redirect come last.
    domains: tuple[Domain, ...] = ()
    #: The port on which the tasks serve HTTP; 0 means the image's.
    port: int = 0
    #: Empty, or the name of a secret. The same holds for ``options.auth``.
    certificate: str = ""
    options: DomainOptions = DomainOptions()
    target: DomainTarget = DomainTarget()

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the domains, each once."""
        return names_of(self.domains)


def names_of(domains: Iterable[Domain]) -> tuple[str, ...]:
    """Returns the names of the domains without their paths, each name once."""
    return tuple(dict.fromkeys(domain.name for domain in domains))


def labels_of(spec: ServiceSpec) -> Mapping[str, str]:
    """Returns the labels of a service merged with those of its containers, where Compose files put them. The
    service's labels win.
    """
    return {**spec.task_template.container_spec.labels, **spec.labels}


def protection_of(spec: ServiceSpec) -> dict[str, str]:
    """Returns the service's labels that protect its domains with a login or a list of networks, unless they are
    empty.
    """
    labels = labels_of(spec)
    return {label: labels[label] for label in PROTECTION_LABELS if labels.get(label, "").strip()}


def ignores_errors(spec: ServiceSpec) -> bool:
    """Returns whether the service has the label ``pyswarm.domain.errors=ignore``, which turns off the warning that
    many requests to its domains end with a 5xx status.
    """
    try:
        return parse_ignores_errors(labels_of(spec).get(DOMAIN_ERRORS_LABEL, "").strip())
    except InvalidArgument:
        return False  # the label is missing, or a manager of an earlier release has stored it unchecked


def lost_protection(present: ServiceSpec, previous: ServiceSpec) -> dict[str, str]:
    """Returns the labels with a login or a list of allowed networks that protect the domains of the service spec
    ``present``, and that the spec ``previous``, which is to replace it, lacks. The result is empty if ``previous``
    has no domains.
    """
    if not labels_of(previous).get(DOMAIN_LABEL, "").strip():
        return {}
    return {
        label: value for label, value in protection_of(present).items() if label not in protection_of(previous)
    }


def read_spec(spec: ServiceSpec) -> DomainLabels:
    """Parses the domain labels of a service and its containers. Raises InvalidArgument."""
    return read_labels(labels_of(spec))


def read_labels(labels: Mapping[str, str]) -> DomainLabels:
    """Parses and checks the ``pyswarm.domain`` labels. Raises InvalidArgument.

    An empty value counts as no label. Without a domain, the other labels are checked but have no effect.
    """

    def read(label: str, parse: Callable[[str], T], default: T) -> T:
        return parse(text) if (text := labels.get(label, "").strip()) else default

    ports = parse_domains(labels.get(DOMAIN_LABEL, ""))
    port = read(DOMAIN_PORT_LABEL, parse_port, 0)
    certificate = read(DOMAIN_CERTIFICATE_LABEL, partial(parse_secret_name, "certificate"), "")
    options = DomainOptions(
        redirects=read(DOMAIN_REDIRECT_LABEL, parse_redirects, ()),
        auth=read(DOMAIN_AUTH_LABEL, partial(parse_secret_name, "auth"), ""),
        allow=read(DOMAIN_ALLOW_LABEL, parse_allow, ()),
        sticky=read(DOMAIN_STICKY_LABEL, parse_sticky, default=False),
        timeout_s=read(DOMAIN_TIMEOUT_LABEL, parse_timeout_s, 0),
    )
    target = DomainTarget(
        ports={str(domain): own for domain, own in ports.items() if own},
        is_h2c=read(DOMAIN_PROTOCOL_LABEL, parse_is_h2c, default=False),
    )
    read(DOMAIN_ERRORS_LABEL, parse_ignores_errors, default=False)  # only checked here: see `ignores_errors`
    if not ports:
        return DomainLabels()
    if all(ports.values()):
        port = next(iter(ports.values()))  # else a task would have to listen on its image's port as well
    if in_both := set(options.redirects).intersection(names_of(ports)):
        name = next(iter(in_both))
        raise InvalidArgument(f"{name} is both a domain and a redirect of the service: remove it from one of them")
    if options.redirects and is_wildcard(first := next(iter(ports)).name):
        raise InvalidArgument(f"redirects go to the first domain, so put a name before the wildcard {first}")
    return DomainLabels((*ports, *map(Domain, options.redirects)), port, certificate, options, target)


def parse_domains(text: str) -> dict[Domain, int]:
    """Parses the value of ``DOMAIN_LABEL`` into its domains, each with its port, or with 0 if it names none."""
    ports: dict[Domain, int] = {}
    for part in _parts(text, "domains"):
        domain, port = parse_domain(part)
        if ports.setdefault(domain, port) != port:
            raise _invalid(part.strip(), f"{domain} is given with another port as well")
    return ports


def parse_redirects(text: str) -> tuple[str, ...]:
    """Parses the value of the label ``pyswarm.domain.redirect``, and returns the domain names that redirect to the
    service's first domain, each once.
    """
    names = []
    for part in _parts(text, "redirects"):
        domain, port = parse_domain(part)
        if port or domain.path:
            raise _invalid(part.strip(), "a redirect is a name without port and path")
        names.append(domain.name)
    return tuple(dict.fromkeys(names))


def _parts(text: str, what: str) -> list[str]:
    parts = [part for part in text.split(",") if part.strip()]
    if len(parts) > MAX_DOMAINS:
        raise InvalidArgument(f"{len(parts)} {what} are given, at most {MAX_DOMAINS} are allowed for a service")
    return parts


def format_domain(domain: Domain, port: int) -> str:
    """Returns a domain as ``NAME[:PORT][/PATH]``. A port of 0 is left out."""
    return f"{domain.name}:{port}{domain.path}" if port else str(domain)


def parse_domain(text: str) -> tuple[Domain, int]:
    """Parses ``NAME[:PORT][/PATH]`` into a normalized domain and its port, which is 0 if none is given."""
    text = text.strip()
    if "://" in text:
        raise _invalid(text, "give the name without a scheme such as https://")
    name, _, path = text.partition("/")
    if ":" in path:
        raise _invalid(text, "the port comes before the path, as in example.org:8000/api")
    port = 0
    if name.count(":") == 1 and len(name.split()) == 1:
        name, _, number = name.partition(":")
        port = parse_port(number)
    return Domain(name=_name(name, text), path=_path(path, text)), port


def parse_name(text: str) -> str:
    """Checks a domain name without port and path, and returns it in lower-case ASCII without a trailing dot."""
    return _name(text.strip(), text)


def is_wildcard(name: str) -> bool:
    """Returns whether a domain name begins with ``*.``. As in a certificate, the star stands for exactly one
    label.
    """
    return name.startswith("*.")


def wildcard_of(name: str) -> str:
    """Returns the wildcard that covers a name: ``*.example.org`` for ``www.example.org``. Returns "" for a
    wildcard, and for a name without a dot.
    """
    parent = name.partition(".")[2]
    return f"*.{parent}" if parent and not is_wildcard(name) else ""


def is_private_name(name: str) -> bool:
    """Returns whether a domain name has no dot, or ends in a known suffix that is not in the public DNS, like
    ``db.internal``. No public CA signs such a name.
    """
    return "." not in name or f".{name}".endswith(_PRIVATE_SUFFIXES)


def may_run_proxy(node: Node) -> bool:
    """Returns whether the node's labels allow it to run the HTTPS proxy. They do unless ``pyswarm.proxy`` is
    ``false``. Nothing else is checked, such as whether the node is up or its release has the proxy.
    """
    return node.spec.labels.get(PROXY_LABEL) != "false"


def _name(name: str, given: str) -> str:
    """Checks and normalizes a domain name. ``given`` is the user's text, which errors quote."""
    star, name = ("*.", name[2:]) if is_wildcard(name) else ("", name)
    if "," in name or len(name.split()) > 1:
        raise _invalid(
            given, f"give one name to each option; in the label {DOMAIN_LABEL}, put commas between them"
        )
    if "*" in name or (star and "." not in name.removesuffix(".")):
        raise _invalid(given, "a wildcard is * and at least two more parts, as in *.example.org")
    if name.count(":") > 1:
        raise _invalid(given, "it must be a name, not an IP address")
    if ":" in name:
        raise _invalid(given, "it must not have a port")
    name = star + (name.lower() if name.isascii() else _to_ascii(name, given)).removesuffix(".")
    if len(name) > MAX_HOSTNAME_CHARS:
        raise _invalid(given, f"the name has {len(name)} characters, at most {MAX_HOSTNAME_CHARS} are allowed")
    parts = name.removeprefix(star).split(".")
    if not all(map(_NAME_PART.fullmatch, parts)):
        raise _invalid(
            given, "each part of a name has 1 to 63 letters, digits and hyphens, and no hyphen at its ends"
        )
    if parts[-1].isdigit():
        raise _invalid(given, "it must be a name, not an IP address")
    return name


def _to_ascii(name: str, given: str) -> str:
    """Encodes an internationalized name in ASCII, as browsers send it. Python's own codec follows IDNA 2003, which
    turns a name with ``ß`` into another name.
    """
    import idna  # its tables are large, and few names need them

    try:
        return idna.encode(name, uts46=True).decode()
    except UnicodeError as exc:
        raise _invalid(given, f"it is not an internationalized domain name ({excerpt(str(exc))})") from exc


def _path(path: str, given: str) -> str:
    """Checks the URL path that follows a domain name, and returns it with a leading and without a trailing slash,
    or "" if it is empty. ``given`` is the user's text, which errors quote.
    """
    if not path:
        return ""
    path = path.removesuffix("/")
    if len(path) >= MAX_PATH_CHARS:
        raise _invalid(given, f"the path has {len(path) + 1} characters, at most {MAX_PATH_CHARS} are allowed")
    if not all(_PATH_SEGMENT.fullmatch(segment) and segment not in (".", "..") for segment in path.split("/")):
        raise _invalid(given, "each segment of a path has letters, digits and . _ ~ -, and is not . or ..")
    return f"/{path}"


def _invalid(text: str, reason: str) -> InvalidArgument:
    return InvalidArgument(f'invalid domain "{excerpt(text)}": {reason}')
