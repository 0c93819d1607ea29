"""Parses the values of ``--secret`` and ``--config``, and looks up the IDs that the API needs."""

from __future__ import annotations

import csv
import re
from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import ParsedType
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.specs.file_references import REFERENCE_KEYS
from pyswarm.cli.specs.own_names import find_object

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import SecretOrConfig
    from pyswarm.cli.api.types.specs import ContainerSpec, FileReference, FileTarget


_DEFAULT_MODE = 0o444
_NUMBER = re.compile(r"0[xX](?P<x>[0-9a-fA-F]+)|0[bB](?P<b>[01]+)|0[oO]?(?P<o>[0-7]+)|(?P<d>0|[1-9][0-9]*)")
_BASES = {"x": 16, "b": 2, "o": 8, "d": 10}


def _mode(text: str) -> int:
    """Parses a file's permission bits as Go parses numbers: octal numbers begin with 0. Raises ValueError."""
    match = _NUMBER.fullmatch(text)
    if match is None:
        raise ValueError(f'invalid mode specified: strconv.ParseUint: parsing "{text}": invalid syntax')
    base, digits = next((name, digits) for name, digits in match.groupdict().items() if digits)
    mode = int(digits, _BASES[base])
    if mode >= 2**32:
        raise ValueError(f'invalid mode specified: strconv.ParseUint: parsing "{text}": value out of range')
    return mode


def _reference(kind: str, text: str) -> FileReference:
    """Parses ``NAME`` or ``source=NAME,target=x,uid=0,gid=0,mode=0400`` into the API's reference to a secret or
    config.

    The reference has no ID yet. Raises ValueError.
    """
    file: FileTarget = {"Name": "", "UID": "0", "GID": "0", "Mode": _DEFAULT_MODE}
    try:
        fields = next(csv.reader([text]), [])
    except csv.Error as exc:
        raise ValueError(str(exc)) from exc
    if not fields:
        raise ValueError("EOF")
    if len(fields) == 1 and "=" not in fields[0]:
        return _reference_to(kind, fields[0], file)
    source = ""
    for field in fields:
        key, separator, value = field.partition("=")
        if not separator or not key:
            raise ValueError(f"invalid field '{field}' must be a key=value pair")
        match key.lower():
            case "source" | "src":
                source = value
            case "target":
                file["Name"] = value
            case "uid":
                file["UID"] = value
            case "gid":
                file["GID"] = value
            case "mode":
                file["Mode"] = _mode(value)
            case _:
                raise ValueError(f"invalid field in {kind} request: {key}")
    if not source:
        raise ValueError("source is required")
    return _reference_to(kind, source, file)


def _reference_to(kind: str, name: str, file: FileTarget) -> FileReference:
    """Returns a reference to the secret or config ``name``."""
    reference: FileReference = {"File": file}
    reference[REFERENCE_KEYS[kind].name] = name
    return reference


SECRET = ParsedType("secret", lambda text: _reference("secret", text))
CONFIG = ParsedType("config", lambda text: _reference("config", text))


def resolved(client: Client, kind: str, given: tuple[FileReference, ...]) -> list[FileReference]:
    """Returns the given references with the IDs and the own names of their secrets or configs. A file without a
    name of its own gets that name.

    Raises CliError if one of them does not exist, or if two have the same target.
    """
    if not given:
        return []
    keys = REFERENCE_KEYS[kind]
    # The filter can find more, as it matches beginnings of names.
    listed: list[SecretOrConfig] = client.listed(
        f"{kind}s", {"name": [reference[keys.name] for reference in given]}
    )
    by_name = {obj["Spec"]["Name"]: obj for obj in listed}
    by_target: dict[str, FileReference] = {}
    for wanted in given:
        ref = wanted[keys.name]
        if (found := by_name.get(ref) or find_object(client, kind, ref)) is None:
            raise CliError(f"{kind} not found: {ref}")
        reference, name = wanted.copy(), found["Spec"]["Name"]
        reference[keys.id], reference[keys.name] = found["ID"], name
        reference["File"] = {**wanted["File"], "Name": wanted["File"]["Name"] or name}
        if by_target.setdefault(reference["File"]["Name"], reference) is not reference:
            raise CliError(f"duplicate {kind} target for {ref} not allowed")
    return list(by_target.values())


def change(
    client: Client, container: ContainerSpec, kind: str, remove: tuple[str, ...], add: tuple[FileReference, ...]
) -> None:
    """Removes secrets or configs from a container's spec by name, and adds the references in ``add``, in place."""
    keys = REFERENCE_KEYS[kind]
    if remove or add:
        kept = [
            reference for reference in container.get(keys.references) or [] if reference[keys.name] not in remove
        ]
        container[keys.references] = kept + resolved(client, kind, add)
