"""Rewrites the short syntax in a Compose file, such as the port ``8080:80``, as the long syntax with named keys,
so that files can be merged key by key. Pure.

A value of the wrong type is left as it is, for the schema to report. The exception is an item that is no string in
a list that becomes a mapping, such as ``environment``: that raises ComposeError here.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from pyswarm.cli.composefile.project.patterns import RESET, Patterns, Rewrite, rewritten
from pyswarm.cli.composefile.stack.schema import NEWEST
from pyswarm.cli.composefile.syntax import ports, volumes, words
from pyswarm.cli.composefile.syntax.budget import VALUES_OF_A_PORT, SizeBudget
from pyswarm.cli.composefile.syntax.scalars import DATE_TAG, as_text, go_time
from pyswarm.cli.composefile.syntax.shapes import STRING, converted, kind_of
from pyswarm.cli.composefile.syntax.value import ComposeError, Value, member

#: Mappings that may be written as lists of ``name=value``.
PAIRS = (
    *(f"{kind}.*.labels" for kind in ("services", "networks", "volumes", "secrets", "configs")),
    *(
        f"services.*.{key}"
        for key in (
            "annotations", "sysctls", "deploy.labels", "volumes.*.volume.labels", "gpus.*.options",
            "build.args", "build.labels", "build.ssh", "build.additional_contexts",
            "deploy.resources.reservations.devices.*.options",
        )
    ),
)  # fmt: skip
_HOOKS = ("pre_start.*", "post_start.*", "pre_stop.*", "develop.watch.*.exec")
ENVIRONMENTS = ("services.*.environment", *(f"services.*.{hook}.environment" for hook in _HOOKS))
COMMANDS = ("services.*.command", "services.*.entrypoint", *(f"services.*.{hook}.command" for hook in _HOOKS))
#: The tag of a value that was written as ``- name=value``.
LISTED = "listed"
DEFAULT_DEPENDENCY = {"condition": "service_started", "required": True}


def located(data: Any, where: Value) -> Value:
    """Wraps plain data as a ``Value``, and gives it and all its members the file and line of ``where``."""
    if isinstance(data, dict):
        data = {key: located(item, where) for key, item in data.items()}
    elif isinstance(data, list):
        data = [located(item, where) for item in data]
    return Value(data, where.file, where.line, where.substituted)


def _from_text(convert: Callable[[str], Any]) -> Rewrite:
    """Returns a function that takes a parsed YAML value and its dotted path. It replaces a string with the result
    of ``convert``, and returns other values unchanged.
    """

    def rewrite(value: Value, path: str) -> Value:
        if not isinstance(value.data, str):
            return value
        return located(converted(convert, value.data, value, path), value)._replace(tag=value.tag)

    return rewrite


def _from_list(entry: Callable[[str], tuple[str, Any]], tag: str = "") -> Rewrite:
    """Returns a function that turns a parsed YAML list of strings into a mapping, and returns other values
    unchanged.

    ``entry`` gives the name and value for each string, and each value gets the YAML ``tag``. If a name is
    repeated, its last value counts.
    """

    def rewrite(value: Value, path: str) -> Value:
        if not isinstance(value.data, list):
            return value
        found = {}
        for index, item in enumerate(value.data):
            if item.tag != RESET:
                here = member(path, index)
                name, data = converted(entry, STRING.read(item, here, NEWEST), item, here)
                found[name] = located(data, item)._replace(tag=tag)
        return value._replace(data=found)

    return rewrite


def _pair(text: str) -> tuple[str, str | None]:
    """Splits ``name=value``. The value is None without ``=``."""
    name, has_value, value = text.partition("=")
    return name, value if has_value else None


def _variable(text: str) -> tuple[str, str | None]:
    """Splits ``NAME=value`` into the name and the value, which is None without ``=``. Raises ValueError if a space
    follows the name.
    """
    name, value = _pair(text)
    if name != name.rstrip():
        raise ValueError(f"the name of the variable {name.strip()} is followed by a space; write NAME=value")
    return name, value


def _device(text: str) -> dict[str, str]:
    """Converts ``SOURCE[:TARGET[:PERMISSIONS]]`` to a device's long form. Raises ValueError."""
    if text.count(":") > 2:
        raise ValueError("too many colons; use the long form, with source, target and permissions")
    source, _, rest = text.partition(":")
    target, has_permissions, permissions = rest.partition(":")
    return {"source": source, "target": target or source, "permissions": permissions if has_permissions else "rwm"}


def _hosts(value: Value, _path: str) -> Value:
    """Rewrites ``extra_hosts`` from a mapping to a list of ``NAME=ADDRESS``."""
    if not isinstance(value.data, dict):
        return value
    found = []
    for name, given in value.items():
        for address in given.data if isinstance(given.data, list) else [given]:
            is_text = isinstance(address.data, str)
            found.append(address._replace(data=f"{name}={address.data}") if is_text else address)
    return value._replace(data=found)


def _ports(budget: SizeBudget, value: Value, path: str) -> Value:
    """Rewrites the short syntax in a list of ports, such as ``8080:80``, as mappings, one for each container port
    of a range. Counts them against ``budget``, the limit on the project's expanded size.
    """
    if not isinstance(value.data, list):
        return value
    found = []
    for index, item in enumerate(value.data):
        if item.tag == RESET or kind_of(item.data) not in ("string", "integer"):
            found.append(item)
            continue
        long = converted(ports.from_compose_short, as_text(item.data), item, member(path, index))
        budget.spend(item, member(path, index), values=len(long) * VALUES_OF_A_PORT)
        found += [located(port, item) for port in long]
    return value._replace(data=found)


def _words(budget: SizeBudget, warnings: list[str], value: Value, path: str) -> Value:
    """Rewrites a command that is written as one text into a list of words. Adds a warning if Compose drops its end
    at a shell operator.
    """

    def split(line: str) -> list[str]:
        found, ignored = words.split_as_compose(line)
        budget.spend(value, path, values=len(found))
        if ignored:
            # The rest of the line may hold a password.
            message = (
                f'ignored from "{ignored.split()[0][:2]}" on, as by Docker Compose; for a shell, write sh -c "..."'
            )
            warnings.append(str(ComposeError(value, path, message)))
        return found

    return _from_text(split)(value, path)


def _date(warnings: list[str], value: Value, path: str) -> Value:
    """Rewrites an unquoted date as the text that Compose makes of it, and adds a warning."""
    if value.tag != DATE_TAG:
        return value
    text = go_time(value.data)
    warnings.append(str(ComposeError(value, path, f'read as "{text}", as by Docker Compose; put it in quotes')))
    return value._replace(data=text)


def _under(key: str) -> Rewrite:
    """Returns a function that turns a parsed YAML string into the mapping ``{key: string}``, and returns other
    values unchanged.
    """
    return _from_text(lambda text: {key: text})


_AS_LIST = _from_text(lambda text: [text])
_NAMES = _from_list(lambda name: (name, None))
_OF_A_SERVICE: dict[str, Rewrite] = {
    "build": _under("context"),
    "build.extra_hosts": _hosts,
    "build.no_cache_filter": _AS_LIST,
    "build.secrets.*": _under("source"),
    "configs.*": _under("source"),
    "depends_on": _from_list(lambda name: (name, DEFAULT_DEPENDENCY)),
    "develop.watch.*.ignore": _AS_LIST,
    "develop.watch.*.include": _AS_LIST,
    "devices.*": _from_text(_device),
    "dns": _AS_LIST,
    "dns_search": _AS_LIST,
    "env_file": _AS_LIST,
    "env_file.*": _under("path"),
    "extends": _under("service"),
    "extra_hosts": _hosts,
    "gpus": _from_text(lambda count: [{"count": count}]),
    "healthcheck.test": _from_text(lambda command: ["CMD-SHELL", command]),
    "label_file": _AS_LIST,
    "models": _NAMES,
    "networks": _NAMES,
    "secrets.*": _under("source"),
    "tmpfs": _AS_LIST,
    "volumes.*": _from_text(volumes.from_compose_short),
}
_RULES: dict[str, Rewrite] = {
    **{f"services.*.{key}": rule for key, rule in _OF_A_SERVICE.items()},
    **dict.fromkeys(PAIRS, _from_list(_pair, LISTED)),
    **dict.fromkeys(ENVIRONMENTS, _from_list(_variable, LISTED)),
    "include.*": _under("path"),
    "include.*.path": _AS_LIST,
    "include.*.env_file": _AS_LIST,
}


def in_long_form(document: Value, budget: SizeBudget, warnings: list[str]) -> Value:
    """Returns a parsed Compose file with its short syntax, such as the port ``8080:80``, rewritten as the long
    syntax. Adds to ``warnings`` where Compose reads a value in a surprising way. Raises ComposeError.
    """
    growing: dict[str, Rewrite] = {
        "services.*.ports": partial(_ports, budget),
        **dict.fromkeys(COMMANDS, partial(_words, budget, warnings)),
        **{f"{pairs}.*": partial(_date, warnings) for pairs in (*PAIRS, *ENVIRONMENTS)},
    }
    return rewritten(document, Patterns(_RULES | growing))
