"""Reads what nftables lists: the names of its tables, and its JSON, which libnftables-json(5) describes. Pure."""

import json
import re
from typing import Any

import msgspec
from msgspec import UNSET, UnsetType

from pyswarm.overlay.errors import OverlayError

_NAME = r"[A-Za-z_.][A-Za-z0-9_./-]*"
_TABLE = re.compile(rf"^table ([a-z0-9]+) ({_NAME})$", re.MULTILINE)


class _ListedTable(msgspec.Struct):
    family: str
    name: str


class _ListedChain(msgspec.Struct):
    family: str
    table: str
    name: str
    type: str = ""
    hook: str = ""
    policy: str = ""


class _ListedRule(msgspec.Struct):
    table: str
    chain: str
    handle: int
    #: A statement for which nft has no JSON is listed as text.
    expr: list[dict[str, Any] | str]
    comment: str = ""


class _ListedSet(msgspec.Struct):
    name: str
    elem: list[Any] = []


class _ListedObject(msgspec.Struct):
    table: _ListedTable | UnsetType = UNSET
    chain: _ListedChain | UnsetType = UNSET
    rule: _ListedRule | UnsetType = UNSET
    set: _ListedSet | UnsetType = UNSET
    map: _ListedSet | UnsetType = UNSET


class _ListedObjects(msgspec.Struct):
    nftables: list[_ListedObject]


def is_plain_name(name: str) -> bool:
    """Returns whether the name of a table or chain can be written in an nft command. iptables and nftables' JSON
    can make other names, which nft would read as further words or commands.
    """
    return re.fullmatch(_NAME, name) is not None


def table_names(output: str) -> list[tuple[str, str]]:
    """Returns the family and name of each table in the output of ``list tables`` whose name is plain."""
    return _TABLE.findall(output)


def json_objects(output: str) -> list[dict[str, Any]]:
    """Returns the objects in a JSON listing. Each table, chain, rule, set and map has the fields that identify it,
    but a rule's statements may be anything. Raises OverlayError for any other output.
    """
    try:
        document = json.loads(output)
        msgspec.convert(document, _ListedObjects)
    except (ValueError, RecursionError) as exc:  # nftables 1.0.6 prints invalid JSON for a table with a flag
        raise OverlayError("nftables has printed a listing that is not valid") from exc
    objects: list[dict[str, Any]] = document["nftables"]
    return objects
