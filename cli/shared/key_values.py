"""Parses and applies options of the form ``KEY=VALUE``: labels and environment variables."""

import os
from collections.abc import Iterator, Mapping

from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.input_files import MIB, read_file
from pyswarm.common.system.text_files import text_of
from pyswarm.common.text import excerpt

MAX_ENVIRONMENT_BYTES = 4 * MIB


def pairs(given: tuple[str, ...]) -> dict[str, str]:
    """Parses ``key=value`` options; a key alone has an empty value."""
    return {key: value for key, _, value in (text.partition("=") for text in given)}


def environment(given: tuple[str, ...], present: Mapping[str, str] = os.environ) -> list[str]:
    """Parses ``-e`` options into ``NAME=VALUE`` strings. A name without ``=`` takes its value from ``present``, by
    default this process's environment, and is left out if ``present`` lacks it.
    """
    variables = []
    for text in given:
        name, separator, _ = text.partition("=")
        if not name:
            raise UsageError(f'invalid argument "{text}" for "-e, --env" flag: invalid environment variable')
        if separator:
            variables.append(text)
        elif name in present:
            variables.append(f"{name}={present[name]}")
    return variables


def environment_files(paths: tuple[str, ...], present: Mapping[str, str] = os.environ) -> list[str]:
    """Reads ``--env-file`` files, and returns their variables as ``NAME=VALUE`` strings. A name without ``=``
    takes its value from ``present``, by default this process's environment. Raises CliError if a file is
    unreadable or malformed, or if the variables exceed the size limit.
    """
    variables: list[str] = []
    size = 0
    for path in paths:
        for variable in variables_in(read_environment_file(path), path, present):
            # The files' sizes are no bound, as a bare name takes a value of any length from the environment.
            size += len(variable)
            if size > MAX_ENVIRONMENT_BYTES:
                limit = f"{MAX_ENVIRONMENT_BYTES // MIB} MiB"
                raise CliError(f"the variables of the environment files exceed the limit of {limit} ({path})")
            variables.append(variable)
    return variables


def read_environment_file(path: str) -> str:
    """Returns the text of an environment file. Raises CliError if it is unreadable or too large."""
    try:
        return text_of(read_file(path, MAX_ENVIRONMENT_BYTES))
    except (OSError, UnicodeDecodeError) as exc:
        raise CliError(f"cannot read the environment file {path}: {getattr(exc, 'strerror', exc)}") from exc


def variables_in(content: str, path: str, present: Mapping[str, str]) -> Iterator[str]:
    """Yields the variables of an environment file's ``content`` as ``NAME=VALUE`` strings, skipping empty lines
    and comments. A name without ``=`` takes its value from the environment ``present``, and is left out if
    ``present`` lacks it. Raises CliError for an invalid name; ``path`` is only used in that message.
    """
    for line in content.split("\n"):
        text = line.removesuffix("\r").lstrip()
        if not text or text.startswith("#"):
            continue
        name = text.partition("=")[0]
        if not name:
            raise CliError(f"poorly formatted environment: no variable name on line '{excerpt(text)}' ({path})")
        if any(c.isspace() for c in name):
            raise CliError(
                f"poorly formatted environment: variable '{excerpt(name)}' contains whitespaces ({path})"
            )
        yield from environment((text,), present)


def without_doubles(variables: list[str]) -> list[str]:
    """Returns the ``NAME=VALUE`` strings with each name only once. A name has its last value, at the position
    where its value last changed.
    """
    kept: dict[str, str] = {}
    for text in variables:
        name = text.partition("=")[0]
        if kept.get(name) == text:
            continue
        kept.pop(name, None)
        kept[name] = text
    return list(kept.values())


def changed_labels(
    present: Mapping[str, str] | None, add: tuple[str, ...], remove: tuple[str, ...]
) -> dict[str, str]:
    """Returns the labels ``present`` after applying ``--label-rm`` and then ``--label-add``."""
    kept = {key: value for key, value in (present or {}).items() if key not in remove}
    return {**kept, **pairs(add)}


def changed_environment(present: list[str], add: tuple[str, ...], remove: tuple[str, ...]) -> list[str]:
    """Returns the variables ``present`` after applying ``--env-rm`` and then ``--env-add``. A changed variable
    keeps its position, and new variables come last.
    """
    values = {text.partition("=")[0]: text for text in present}
    for name in remove:
        values.pop(name, None)
    values.update({text.partition("=")[0]: text for text in environment(add)})
    return list(values.values())
