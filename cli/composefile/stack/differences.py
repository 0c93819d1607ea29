"""Writes the warnings of the stack commands about what Docker Compose would read differently in the same files.

The warnings about env files and empty variables name the variables, and do not show their values.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from pyswarm.cli.composefile.syntax import words
from pyswarm.cli.composefile.syntax.budget import SizeBudget
from pyswarm.cli.composefile.syntax.dotenv import EnvFiles
from pyswarm.cli.composefile.syntax.matching import matching
from pyswarm.cli.composefile.syntax.scalars import DATE_TAG
from pyswarm.cli.composefile.syntax.value import Value, member
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.text import excerpt

_MAX_NAMES = 5
#: The path of a value, the value, and what to say about it.
_Finding = tuple[str, Value, str]


def unread_dotenv(directory: Path, unset: Collection[str], environment: Mapping[str, str]) -> str | None:
    """Returns a warning that names the ``unset`` variables to which the ``.env`` in ``directory`` gives a value,
    because stack commands do not read that file. None if there are no such variables.
    """
    if not unset:
        return None
    path = directory / ".env"
    variables = _as_compose(path, environment, SizeBudget()) or {}
    if not (names := [name for name in unset if variables.get(name)]):
        return None
    return (
        f"{path} sets {_listed(names)}, but stack commands do not read it: export them, or use 'pyswarm compose'"
    )


class EnvFileComparison:
    """Warns about values in a stack's env files that Docker Compose would read differently. For that, it reads
    each env file once more by Compose's rules.
    """

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._environment = environment
        # This is not the stack's budget, because a warning must not make a stack too large.
        self._budget = SizeBudget()
        self._seen: set[str] = set()

    def warnings(self, path: str, variables: Mapping[str, str]) -> Iterator[str]:
        """Yields a warning if Compose would read other values from the env file than ``variables``, which the
        stack commands have read from it. Each file is compared only once.
        """
        if path in self._seen:
            return
        self._seen.add(path)
        compose_variables = _as_compose(Path(path), self._environment, self._budget)
        if compose_variables is not None and (
            names := [name for name in variables if compose_variables.get(name) != variables[name]]
        ):
            yield (
                f"{path}: {_listed(names)}: stack commands keep quotes, comments, blanks and $ in these values; "
                "Compose would not"
            )


def _as_compose(path: Path, environment: Mapping[str, str], budget: SizeBudget) -> dict[str, str] | None:
    """Returns the variables that Compose would read from an env file, or None if it could not read the file. A
    pipe also gives None, and is not touched, because it can be read only once.
    """
    with suppress(CliError, OSError):
        if path.is_file():
            files = EnvFiles(environment, budget)
            files.read(str(path))
            return files.variables
    return None


def _listed(names: list[str]) -> str:
    """Returns the names as a sorted list for a message, shortened to the first few."""
    more = f" and {len(names) - _MAX_NAMES} more" if len(names) > _MAX_NAMES else ""
    return ", ".join(map(excerpt, sorted(names)[:_MAX_NAMES])) + more


def in_file(file: Value, environment: Mapping[str, str]) -> Iterator[str]:
    """Yields the warnings about values of a stack file that Compose would read differently: YAML tags,
    commands and empty variables. The file must have passed the schema.
    """
    for path, value, text in (*_tags(file, ""), *_commands(file), *_empty_variables(file, environment)):
        yield f"{value.file}:{value.line}: {path}: {text}"


def _tags(value: Value, path: str) -> Iterator[_Finding]:
    """Yields the dotted path, the value and a warning text for each unquoted date in ``value``, and for each tag
    that YAML itself does not define, such as ``!reset``. Compose reformats such dates, and the stack commands
    ignore such tags.
    """
    if value.tag == DATE_TAG:
        yield path, value, "Compose would reformat this date; put it in quotes"
    elif value.tag:
        yield path, value, f"the tag {excerpt(value.tag)} changes nothing in stack files"
    for where, item in matching(value, "*", path):
        yield from _tags(item, where)


def _commands(file: Value) -> Iterator[_Finding]:
    """Yields the dotted path, the value and a warning text for each command or entry point that Compose would
    split into other words than the stack commands do.
    """
    for path, value in (*matching(file, "services.*.command"), *matching(file, "services.*.entrypoint")):
        if isinstance(value.data, str):
            with suppress(ValueError):  # not a command for Compose at all
                if words.split_as_compose(value.data).words != words.split(value.data):
                    yield path, value, "Compose would split this into other words; write it as a list"


def _empty_variables(file: Value, environment: Mapping[str, str]) -> Iterator[_Finding]:
    """Yields the dotted path, the value and a warning text for each empty variable of a service that the stack
    commands fill from this shell's environment. Compose would leave it empty.
    """
    for path, variables in matching(file, "services.*.environment"):
        empty = [(name, item) for name, item in variables.items() if item.data == ""]
        if isinstance(variables.data, list):
            empty = [(item.data[:-1], item) for item in variables.data if str(item.data).endswith("=")]
        for name, item in empty:
            if environment.get(name):
                text = f"the empty value is replaced by this shell's {name}; Compose would leave it empty"
                yield member(path, name), item, text
