"""Writes the merged content of stack files as YAML, for ``stack config``, and has the YAML writer that ``compose
config`` uses too.
"""

from typing import Any

import yaml

from pyswarm.cli.composefile.stack import schema
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.scalars import resolve
from pyswarm.cli.shared.units import go_duration

#: Keys whose numbers are nanoseconds or bytes, and are printed as text.
_DURATIONS = frozenset(
    {"delay", "monitor", "window", "timeout", "interval", "start_period", "start_interval", "stop_grace_period"}
)
_SIZES = frozenset({"memory"})
_TEXT = "tag:yaml.org,2002:str"


class _StackDumper(yaml.SafeDumper):
    """A YAML writer that indents lists below their key, uses no aliases, and quotes text that would be read as
    something else.
    """

    def increase_indent(self, flow: bool = False, indentless: bool = False) -> Any:
        return super().increase_indent(flow, False)

    def ignore_aliases(self, data: Any) -> bool:
        return True


def _text(writer: _StackDumper, text: str) -> yaml.Node:
    """Returns the YAML node for a text, in double quotes if a parser would read it as another type."""
    # Text is quoted if either version of YAML would read it as a number or boolean.
    plain = isinstance(resolve(text), str) and _tag_in_yaml_1_1(writer, text) == _TEXT
    return writer.represent_scalar(_TEXT, text, None if plain else '"')


def _tag_in_yaml_1_1(writer: _StackDumper, text: str) -> Any:
    """Returns the tag that YAML 1.1 gives the text if it is not quoted."""
    return writer.resolve(yaml.ScalarNode, text, (True, False))


class BlockText(str):
    """A text with line ends or control characters, which is written as a literal block or else with escapes."""


def _block(writer: _StackDumper, text: BlockText) -> yaml.Node:
    # A block that ends with an empty line would end the document.
    is_block = text.replace("\n", "").isprintable() and not f"\n{text}".endswith("\n\n")
    return writer.represent_scalar(_TEXT, str(text), "|" if is_block else '"')


_StackDumper.add_representer(str, _text)
_StackDumper.add_representer(BlockText, _block)


def dump(config: Config) -> str:
    """Returns the merged content of stack files as YAML text with a final newline, in the order in which ``docker
    stack config`` prints it.
    """
    ordered = {key: config[key] for key in schema.FILE.keys if key in config}
    ordered["services"] = {name: _service(config["services"][name]) for name in sorted(config["services"])}
    for kind in ("networks", "volumes", "secrets", "configs"):
        if kind in ordered:
            ordered[kind] = {name: ordered[kind][name] for name in sorted(ordered[kind])}
    extra = {key: value for key, value in config.items() if key not in ordered}
    return as_yaml({**ordered, **extra})


def as_yaml(data: Any) -> str:
    """Returns plain data as YAML text, with the keys of mappings in their given order."""
    return yaml.dump(data, Dumper=_StackDumper, sort_keys=False, allow_unicode=True, width=10**6)


def _service(service: Config) -> Config:
    """Returns a service as it is printed: with its keys in the schema's order, and its durations and the sizes
    under ``memory`` as text.
    """
    ordered = {key: service[key] for key in schema.SERVICE.keys if key in service}
    return {key: _printed(key, value) for key, value in {**ordered, **service}.items()}


def _printed(key: str, value: Any) -> Any:
    """Returns the value under ``key`` as it is printed: durations and the sizes under ``memory`` as text, and a
    ulimit with a single value as that number.
    """
    if isinstance(value, dict):
        if set(value) == {"single"}:
            return value["single"]
        if key in ("environment", "labels", "sysctls", "options", "driver_opts") or key.startswith("x-"):
            return value
        return {name: _printed(name, item) for name, item in value.items()}
    if isinstance(value, list):
        return [_printed("", item) for item in value]
    if key in _DURATIONS and isinstance(value, int):
        return go_duration(value)
    return str(value) if key in _SIZES else value
