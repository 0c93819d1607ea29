"""Parses and evaluates placement constraints: ``KEY == VALUE``, ``KEY != VALUE`` and ``KEY in (VALUE, VALUE)``.
Pure.

The grammar and the keys are Docker's, and ``in`` is pyswarm's addition. Values are compared without regard to
case. Some constraints that Docker would store and then never match are refused, such as one with an unknown key.
"""

import ipaddress
import re
from collections.abc import Callable, Iterable
from functools import lru_cache

import msgspec

from pyswarm.common.docker.architecture import architecture
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types import Node, NodeRole

_KEY = re.compile(r"(?i)^[a-z_][a-z0-9\-_.]+$")
_VALUE = re.compile(r"(?i)^[a-z0-9:\-_\s.*()?+\[\]\\^$|/]+$")
_OPERATOR = re.compile(r"^(?P<key>[^=!]*)(?P<op>==|!=)(?P<value>.*)$", re.DOTALL)
_IN = re.compile(r"(?i)^(?P<key>\S+)\s+in\s+(?P<values>.*)$", re.DOTALL)
_ROLES = frozenset(role.value for role in NodeRole)
_LABELS = ("node.labels.", "engine.labels.")
_READ: dict[str, Callable[[Node], str]] = {
    "node.id": lambda node: node.id,
    "node.hostname": lambda node: node.description.hostname,
    "node.ip": lambda node: node.status.addr,
    "node.role": lambda node: node.spec.role.value,
    "node.platform.os": lambda node: node.description.platform.os,
    "node.platform.arch": lambda node: architecture(node.description.platform.architecture),
}
KEYS = (*_READ, "node.labels.NAME", "engine.labels.NAME")
#: IP version, number of host bits, and the numbers of the networks of that size.
_Networks = tuple[tuple[int, int, frozenset[int]], ...]


class Constraint(msgspec.Struct, frozen=True):
    """A parsed placement constraint: the node's value for ``key`` must be in ``values``, or with ``negated`` must
    not.
    """

    text: str
    key: str
    values: frozenset[str]
    negated: bool = False
    #: For ``node.ip``, the values in a form in which an address is looked up once for each prefix length.
    networks: _Networks = ()

    @property
    def names_one_host(self) -> bool:
        """Whether the constraint asks for one ID, hostname or address."""
        is_address = self.key == "node.ip" and all(host_bits == 0 for _, host_bits, _ in self.networks)
        is_of_host = is_address or self.key in ("node.id", "node.hostname")
        return is_of_host and len(self.values) == 1 and not self.negated

    def matches(self, node: Node) -> bool:
        """Returns whether the node meets this constraint."""
        actual = self.read(node)
        found = _ip_is_in(actual, self.networks) if self.key == "node.ip" else actual.lower() in self.values
        return found != self.negated

    def read(self, node: Node) -> str:
        """Returns the node's value for the constraint's key, which is empty for a label that the node lacks."""
        if self.key.startswith("node.labels."):
            return node.spec.labels.get(self.key.removeprefix("node.labels."), "")
        if self.key.startswith("engine.labels."):
            return node.description.engine.labels.get(self.key.removeprefix("engine.labels."), "")
        return _READ[self.key](node)


def parse(texts: Iterable[str]) -> tuple[Constraint, ...]:
    """Parses placement constraints. Raises InvalidArgument for the first invalid constraint."""
    return _parse_all(tuple(texts))


@lru_cache(maxsize=64)
def _parse_all(texts: tuple[str, ...]) -> tuple[Constraint, ...]:
    """Parses placement constraints, with a cache, because a service's constraints are read for each of its
    tasks.
    """
    return tuple(_parse(text) for text in texts)


def require_satisfiable(constraints: Iterable[Constraint]) -> None:
    """Raises InvalidArgument if the placement constraints name an unknown role, or if those on one key contradict
    each other so that no node can match. Constraints on ``node.ip`` are not checked.
    """
    by_key: dict[str, list[Constraint]] = {}
    for constraint in constraints:
        if constraint.key == "node.role":
            for value in constraint.values:
                if value not in _ROLES:
                    raise InvalidArgument(
                        f'invalid constraint "{excerpt(constraint.text)}": the role of a node is worker or manager'
                    )
        # An address can be in two networks at once.
        if constraint.key != "node.ip":
            by_key.setdefault(constraint.key, []).append(constraint)
    for key, same in by_key.items():
        wanted = [set(c.values) for c in same if not c.negated] + ([set(_ROLES)] if key == "node.role" else [])
        unwanted = {value for c in same if c.negated for value in c.values}
        if wanted and not set.intersection(*wanted) - unwanted:
            texts = " and ".join(f'"{excerpt(text)}"' for text in dict.fromkeys(c.text for c in same))
            raise InvalidArgument(f"no node can meet the constraints {texts} at once")


def readable(texts: Iterable[str]) -> tuple[Constraint, ...] | None:
    """Parses stored placement constraints, or returns None if one is invalid, which means that a newer pyswarm
    release with a wider grammar has stored it.
    """
    try:
        return parse(texts)
    except InvalidArgument:
        return None


def fits(constraints: Iterable[Constraint] | None, node: Node) -> bool:
    """Returns whether the node meets all constraints. None stands for unreadable constraints, which no node
    meets.
    """
    return constraints is not None and all(constraint.matches(node) for constraint in constraints)


def _parse(text: str) -> Constraint:
    values: tuple[str, ...]
    found = _OPERATOR.match(text)
    if found is not None:
        key, values = found["key"].strip(), (found["value"].strip(),)
        negated = found["op"] == "!="
    else:
        listed = _IN.match(text.strip())
        if listed is None:
            raise InvalidArgument(
                f'invalid constraint "{excerpt(text)}": constraint expected one operator from ==, !=, in'
            )
        key, negated = listed["key"], False
        values = _parse_list(listed["values"].strip(), text)
    if not _KEY.match(key):
        raise InvalidArgument(f"invalid constraint \"{excerpt(text)}\": key '{excerpt(key)}' is invalid")
    for value in values:
        if not _VALUE.match(value):
            raise InvalidArgument(f"invalid constraint \"{excerpt(text)}\": value '{excerpt(value)}' is invalid")
    key = _normalized_key(key, text)
    networks = _networks(values, text) if key == "node.ip" else ()
    if key == "node.platform.arch":
        values = tuple(architecture(value) for value in values)
    return Constraint(text, key, frozenset(value.lower() for value in values), negated, networks)


def _parse_list(inner: str, text: str) -> tuple[str, ...]:
    """Returns the values in the list of an ``in`` constraint, whose parentheses are optional.

    ``text`` is the whole constraint, for the InvalidArgument that unbalanced parentheses raise.
    """
    if inner.startswith("(") and inner.endswith(")"):
        inner = inner[1:-1]
    values = tuple(value.strip() for value in inner.split(","))
    if any(value.count("(") != value.count(")") for value in values):
        raise InvalidArgument(
            f'invalid constraint "{excerpt(text)}": its parentheses do not match: it must be like KEY in (A, B)'
        )
    return values


def _normalized_key(key: str, text: str) -> str:
    """Returns a constraint's key in lower case, except for a label's name, which is case-sensitive.

    Raises InvalidArgument for an unknown key. ``text`` is the whole constraint, for that message.
    """
    lowered = key.lower()
    for prefix in _LABELS:
        if lowered.startswith(prefix) and len(key) > len(prefix):
            return prefix + key[len(prefix) :]
    if lowered not in _READ:
        raise InvalidArgument(
            f'invalid constraint "{excerpt(text)}": there is no key {excerpt(key)}; the keys are {", ".join(KEYS)}'
        )
    return lowered


def _networks(values: Iterable[str], text: str) -> _Networks:
    """Parses the addresses and networks of a ``node.ip`` constraint, and groups them by IP version and size.

    Each entry of the result has the IP version, the number of host bits, and the networks' addresses as integers
    without these bits. Raises InvalidArgument, which quotes the whole constraint ``text``, for any other value.
    """
    by_size: dict[tuple[int, int], set[int]] = {}
    for value in dict.fromkeys(values):
        try:
            network = ipaddress.ip_network(value, strict=False)
        except ValueError as exc:
            raise InvalidArgument(
                f'invalid constraint "{excerpt(text)}": {excerpt(value)} is neither an IP address nor a network'
            ) from exc
        host_bits = network.max_prefixlen - network.prefixlen
        by_size.setdefault((network.version, host_bits), set()).add(int(network.network_address) >> host_bits)
    return tuple((version, host_bits, frozenset(numbers)) for (version, host_bits), numbers in by_size.items())


def _ip_is_in(addr: str, networks: _Networks) -> bool:
    try:
        ip = ipaddress.ip_address(addr)
    except ValueError:
        return False  # the node has not reported its address yet
    return any(ip.version == version and int(ip) >> bits in numbers for version, bits, numbers in networks)
