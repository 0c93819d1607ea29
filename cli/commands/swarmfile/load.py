"""Reads a swarm file, with the variables and files that it refers to."""

import os
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from pyswarm.cli.commands.swarmfile.services import SERVICE
from pyswarm.cli.commands.swarmfile.settings import SETTINGS
from pyswarm.cli.commands.swarmfile.values import (
    SIZE,
    SWITCH,
    TEXT,
    TEXT_MAP,
    TEXTS,
    UNSET_TAG,
    Entry,
    Missing,
    Sections,
    choice,
    entry,
)
from pyswarm.cli.composefile.project.discovery import dotenv_in, with_env_files
from pyswarm.cli.composefile.syntax import document
from pyswarm.cli.composefile.syntax.budget import SizeBudget
from pyswarm.cli.composefile.syntax.interpolation import ComposeInterpolation
from pyswarm.cli.composefile.syntax.shapes import ConvertedShape, Either, FormatVersion, MappingOf
from pyswarm.cli.composefile.syntax.shared import having, or_nothing
from pyswarm.cli.composefile.syntax.value import ComposeError, Value, position_of
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.input_files import MAX_CREDENTIAL_BYTES, MIB, read_file, read_input
from pyswarm.common.docker.file_limits import max_bytes
from pyswarm.common.domains.dns_providers import DNS_PROVIDERS
from pyswarm.common.domains.labels import parse_name
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.registry_auth import registry_named
from pyswarm.common.system.text_files import text_of
from pyswarm.common.types.user import ROLES

MAX_FILE_BYTES = 16 * MIB
#: The keys with a credential that is given as a text or as ``{file: PATH}``, by section.
CREDENTIALS = {
    "backup_stores": ("credentials", "recovery_key"),
    "notifications": ("url",),
    "registries": ("password",),
}
_CREDENTIAL = Either(TEXT, ConvertedShape(entry(file=TEXT), having("file")))
_FILE_KEYS = {"file": TEXT, "environment": TEXT, "labels": TEXT_MAP, "template_driver": choice("", "golang")}
_OBJECTS = {
    "nodes": entry(labels=TEXT_MAP),
    "networks": entry(
        **dict.fromkeys(("subnet", "ip_range", "gateway"), TEXT),
        **dict.fromkeys(("aux_addresses", "driver_opts", "labels"), TEXT_MAP),
        attachable=SWITCH,
        internal=SWITCH,
        isolate=choice("off", "report", "on"),
        shared=TEXTS,
    ),
    "secrets": entry(**_FILE_KEYS),
    "configs": entry(content=TEXT, **_FILE_KEYS),
    "users": entry(
        role=choice(*ROLES),
        **dict.fromkeys(("stacks", "allow", "domains", "secrets", "configs"), TEXTS),
        volume_allowance=SIZE,
    ),
    "backup_stores": entry(url=TEXT, credentials=_CREDENTIAL, recovery_key=_CREDENTIAL, read_only=SWITCH),
    "notifications": entry(url=_CREDENTIAL),
    "zones": entry(provider=choice(*DNS_PROVIDERS), secret=TEXT, server=TEXT),
    "registries": entry(username=TEXT, password=_CREDENTIAL),
    "services": SERVICE,
}
_FILE = entry(
    settings=entry(**{key: setting.shape for key, setting in SETTINGS.items()}),
    **{section: or_nothing(MappingOf(shape)) for section, shape in _OBJECTS.items()},
)
SECTIONS = ("settings", *_OBJECTS)
#: For the sections whose names have several spellings, the function that returns the swarm's spelling.
_OWN_NAMES: dict[str, Callable[[str], str]] = {"zones": parse_name, "registries": registry_named}


class SwarmFile(NamedTuple):
    """A loaded swarm file: the ``sections`` that it has, and its parsed YAML, which knows the lines.

    ``variable_paths`` are the dotted paths of the values that have a variable. A list counts as one value.
    """

    sections: Sections
    top: Value
    variable_paths: frozenset[str]

    def error(self, message: str, *keys: str) -> ComposeError:
        """Returns an error at the line of the value under ``keys``. Empty keys are skipped."""
        keys = tuple(filter(None, keys))
        return ComposeError(position_of([self.top], *keys), ".".join(keys), message)


class _Interpolation(ComposeInterpolation):
    """Replaces variables as Compose does, but marks a text with an unset variable instead of leaving a blank."""

    def apply(self, value: Value, path: str = "") -> Value:
        self.missing.clear()
        result = super().apply(value, path)
        if isinstance(value.data, str) and self.missing:
            return result._replace(data=_not_set(", ".join(sorted(self.missing))), tag=UNSET_TAG)
        return result


def _not_set(variable: str) -> str:
    return f"the variable {variable} is not set"


def _variable_paths(value: Value, keys: tuple[str, ...]) -> Iterator[str]:
    if isinstance(value.data, dict):
        for key, item in value.items():
            yield from _variable_paths(item, (*keys, key))
    elif isinstance(value.data, list):
        if any(any(_variable_paths(item, keys)) for item in value.data):
            yield ".".join(keys)
    elif isinstance(value.data, str) and "$" in value.data.replace("$$", ""):
        yield ".".join(keys)


def load(path: str) -> SwarmFile:
    """Reads a swarm file, or standard input for ``-``. Its variables come from the environment and from the
    ``.env`` beside it, and its paths start at its directory. Raises CliError.
    """
    try:
        content = read_input(path, MAX_FILE_BYTES)
    except OSError as exc:
        raise CliError(f"cannot read the swarm file {path}: {exc.strerror}") from exc
    budget, folder = SizeBudget(), Path(path).parent
    top, *others = document.documents(content, "stdin" if path == "-" else path, budget)
    if others:
        raise ComposeError(others[0], "", "a swarm file has only one YAML document")
    environment, _ = with_env_files(os.environ, dotenv_in(folder), budget)
    given = _FILE.read(_Interpolation(environment, budget).apply(top), "", FormatVersion(3, 0))
    sections: Sections = {section: {} for section in SECTIONS if section in given}
    file = SwarmFile(sections, top, frozenset(_variable_paths(top, ())))
    references = _References(file, folder, environment)
    for section, objects in file.sections.items():
        for name, found in ({"": given[section]} if section == "settings" else given[section]).items():
            try:
                own_name = _OWN_NAMES.get(section, str)(name)
            except InvalidArgument as exc:
                raise file.error(str(exc), section, name) from exc
            if own_name in objects:
                raise file.error(f"{own_name} is given twice", section, name)
            objects[own_name] = references.resolved(section, name, found)
    return file


class _References(NamedTuple):
    """Reads the files and variables to which the objects of ``file`` refer."""

    file: SwarmFile
    folder: Path
    environment: Mapping[str, str]

    def resolved(self, section: str, name: str, given: Entry) -> Entry:
        """Returns an object with its credentials as texts and its ``content`` as bytes, or these as Missing."""
        found = {key: value for key, value in given.items() if not key.startswith("x-")}
        for key in CREDENTIALS.get(section, ()):
            if key in found:
                found[key] = self._credential(found[key], section, name, key)
        if section in ("secrets", "configs"):
            sources = [key for key in ("content", "file", "environment") if key in found]
            if len(sources) > 1:
                raise self.file.error(f"give only one of {' and '.join(sources)}", section, name)
            for key in sources:
                found["content"] = self._content(found.pop(key), section, name, key)
        return found

    def _credential(self, given: Any, *keys: str) -> str | Missing:
        if isinstance(given, dict):
            given = self._read(given["file"], MAX_CREDENTIAL_BYTES, *keys)
        if isinstance(given, bytes):
            try:
                given = text_of(given).rstrip("\r\n")
            except UnicodeDecodeError as exc:
                raise self.file.error("the file is not encoded in UTF-8", *keys) from exc
        return given or self._missing("the value is empty", *keys)

    def _content(self, given: str | Missing, section: str, name: str, key: str) -> bytes | Missing:
        if isinstance(given, Missing):
            return given
        if key == "file":
            content = self._read(given, max_bytes(section.removesuffix("s")), section, name, key)
        elif key == "environment" and given not in self.environment:
            return self._missing(_not_set(given), section, name, key)
        else:
            content = (given if key == "content" else self.environment[given]).encode(errors="surrogateescape")
        if not content:
            raise self.file.error("the content is empty", section, name, key)
        return content

    def _read(self, path: str | Missing, limit_bytes: int, *keys: str) -> bytes | Missing:
        if isinstance(path, Missing):
            return path
        try:
            return read_file(self.folder / os.path.expanduser(path), limit_bytes)
        except FileNotFoundError:
            return self._missing(f"the file {path} does not exist", *keys)
        except OSError as exc:
            raise self.file.error(f"cannot read {path}: {exc.strerror}", *keys) from exc

    def _missing(self, reason: str, *keys: str) -> Missing:
        return Missing(position_of([self.file.top], *keys), ".".join(keys), reason)
