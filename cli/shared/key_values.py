"""``KEY=VALUE`` options: labels and environment variables."""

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
    """Parses ``-e`` options; a name alone takes its value from ``present``, or is left out if it has none
    there."""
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
    """The variables of ``--env-file`` files."""
    variables: list[str] = []
    size = 0
    for path in paths:
        for variable in variables_in(read_environment_file(path), path, present):
            # A name alone stands for a value of any length.
            size += len(variable)
            if size > MAX_ENVIRONMENT_BYTES:
                limit = f"{MAX_ENVIRONMENT_BYTES // MIB} MiB"
                raise CliError(f"the variables of the environment files exceed the limit of {limit} ({path})")
            variables.append(variable)
    return variables


def read_environment_file(path: str) -> str:
    """The text of an environment file."""
    try:
        return text_of(read_file(path, MAX_ENVIRONMENT_BYTES))
    except (OSError, UnicodeDecodeError) as exc:
        raise CliError(f"cannot read the environment file {path}: {getattr(exc, 'strerror', exc)}") from exc


def variables_in(content: str, path: str, present: Mapping[str, str]) -> Iterator[str]:
    """The variables in the text of the file ``path``: one per line, ``#`` starts a comment line."""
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
    """Each variable once, with its last value and at its last position."""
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
    """Applies ``--label-add`` and ``--label-rm``."""
    kept = {key: value for key, value in (present or {}).items() if key not in remove}
    return {**kept, **pairs(add)}


def changed_environment(present: list[str], add: tuple[str, ...], remove: tuple[str, ...]) -> list[str]:
    """Applies ``--env-add`` and ``--env-rm``: each variable once, at its old position; new ones at the end."""
    values = {text.partition("=")[0]: text for text in present}
    for name in remove:
        values.pop(name, None)
    values.update({text.partition("=")[0]: text for text in environment(add)})
    return list(values.values())
