"""Collects the commands that the product's messages suggest from its source, and parses them as the client does.

The source is read instead of run, because most of these messages need a fault of their own to appear. A command
with values is a call of ``command_line`` or ``quoted_command``. Such a call is repeated here with its own fixed
words and options, and with an awkward text for each value.
"""

import ast
import re
import shlex
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cache
from itertools import product

import click

from pyswarm.cli.main import root
from pyswarm.cli.parsing.base import UnsupportedOption
from pyswarm.common.command_lines import Option
from support.pages import ROOT

_PACKAGES = ("agent", "cli", "common", "daemon", "gateway", "manager", "overlay", "proto")
_BUILDERS = ("command_line", "quoted_command")
_TWIN_BUILDERS = ("project_command", "stack_or_compose")
#: Stands for an expression in the text of an f-string.
VALUE = "\0"

#: What a call continues if its first argument comes from outside its function.
_CONTINUED_COMMANDS = {
    "command": "pyswarm compose up",
    "choice.command": "pyswarm compose up",
    "project.choice.command": "pyswarm compose up",
    "command.removesuffix(' up')": "pyswarm compose",
    "typed_compose()": "pyswarm compose",
}
#: The same for files in which ``command`` is another command.
_CONTINUED_IN_FILE = {"cli/provision/members.py": ("pyswarm node reboot", "pyswarm swarm upgrade")}

_SUBCOMMANDS = "|".join(root.list_commands(click.Context(root)))
_PYSWARM = rf"pyswarm (?:(?:{_SUBCOMMANDS}|-H|-c)(?![\w-]))"
_MENTION = re.compile(rf"(['`])({_PYSWARM}[^'`{VALUE}]*)\1")
_BUILT_BY_HAND = re.compile(
    # A command that has a value before its closing quote or the end of its line.
    rf"(?<![\w/.-]){_PYSWARM}[^'\"`\n]*{VALUE}"
    rf"|['`](?:docker|docker-compose|scp|ssh|compose|{_SUBCOMMANDS}) [^'`\n]* {VALUE}[^'`\n]*['`]"
    # A command that begins with a value, or has a value for its subcommand.
    rf"|['`](?:pyswarm {VALUE}|{VALUE} (?:-|up|down))[^'`\n]*['`]"
    # A finished command in fixed quotes, which its arguments may contain too.
    rf"|\b(?:[Rr]un|with|[Ss]ee) '{VALUE}'"
)


@dataclass(frozen=True)
class Suggestion:
    """A call that builds a command. Each of its values is ``VALUE``."""

    start: str
    arguments: tuple[str | Option, ...]


@dataclass
class Parsed:
    """What the client's parser makes of a command line."""

    #: The subcommands, such as ``["volume", "rm"]``.
    path: list[str] = field(default_factory=list)
    operands: list[str] = field(default_factory=list)
    #: The values of options, by each name that the option has.
    options: dict[str, list[str]] = field(default_factory=dict)
    #: The required parameters that were not given.
    missing: list[str] = field(default_factory=list)


@cache
def sources() -> dict[str, ast.Module]:
    """Returns the modules that can contain a suggestion, by their paths."""
    could_suggest = re.compile(
        r"pyswarm [a-z{-]|\"pyswarm\",|_command\(|command_line\(|'(docker|scp|ssh|compose|\{)"
    )
    modules = {}
    for package in _PACKAGES:
        for path in sorted((ROOT / package).rglob("*.py")):
            text = path.read_text()
            if could_suggest.search(text) and path.name != "command_lines.py":
                modules[str(path.relative_to(ROOT))] = ast.parse(text)
    return modules


def parse(line: str) -> Parsed:
    """Splits a ``pyswarm`` command as a shell does, and parses it. Raises ClickException if the client would
    refuse its form. Values are not checked, and nothing is run."""
    program, *rest = shlex.split(line)
    assert program == "pyswarm", line
    parsed = Parsed()
    command: click.Command = root
    while True:
        context = click.Context(command, **command.context_settings)
        values, rest, given = command.make_parser(context).parse_args(rest)
        _note_values(parsed, command, values, given)
        if not rest:
            return parsed
        name, *rest = rest
        subcommand = command.get_command(context, name) if isinstance(command, click.Group) else None
        if subcommand is None:
            raise click.UsageError(f"unexpected argument {name}")
        parsed.path.append(name)
        command = subcommand


def _note_values(
    parsed: Parsed, command: click.Command, values: dict[str, object], given: list[click.Parameter]
) -> None:
    for param in command.params:
        if isinstance(param, UnsupportedOption) and param in given:
            raise click.UsageError(f"{param.opts[0]} is not supported")
        value = values.get(param.name or "") if param in given else None
        texts = [text for text in (value if isinstance(value, list | tuple) else [value]) if isinstance(text, str)]
        if param.required and not texts:
            parsed.missing.append(param.human_readable_name)
        if isinstance(param, click.Argument):
            parsed.operands += texts
        elif param in given:
            parsed.options.update(dict.fromkeys([*param.opts, *param.secondary_opts], texts))


def mentions(module: ast.Module) -> Iterator[tuple[int, str]]:
    """Yields each quoted ``pyswarm`` command without values, with the number of its line."""
    for node, text in _texts(module):
        for match in _MENTION.finditer(text):
            yield node.lineno, match[2]


def built_by_hand(module: ast.Module) -> Iterator[int]:
    """Yields the number of each line that puts a value into a command without ``command_line``."""
    for node, text in _texts(module):
        if _BUILT_BY_HAND.search(text):
            yield node.lineno


def _texts(node: ast.AST) -> Iterator[tuple[ast.expr, str]]:
    """Yields the texts that the code puts together, except docstrings and the examples of help texts."""
    if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
        return
    if isinstance(node, ast.expr) and (text := _text_of(node)).strip(VALUE):
        yield node, text
        # An f-string can have further texts in its expressions.
        children = [part.value for part in ast.walk(node) if isinstance(part, ast.FormattedValue)]
    else:
        decorators = getattr(node, "decorator_list", ())
        children = [child for child in ast.iter_child_nodes(node) if child not in decorators]
    for child in children:
        yield from _texts(child)


def _text_of(node: ast.expr) -> str:
    """Returns the text that an expression puts together, with ``VALUE`` for each part that is not fixed."""
    match node:
        case ast.Constant(str(text)):
            return text
        case ast.JoinedStr(parts):
            return "".join(map(_text_of, parts))
        case ast.BinOp(left, ast.Add(), right):
            return _text_of(left) + _text_of(right)
        case ast.BinOp(ast.Constant(str(template)), ast.Mod()):
            return re.sub(r"%[sdr]", VALUE, template)
        case ast.Call(ast.Attribute(ast.Constant(str(template)), "format")):
            return re.sub(r"\{\w*\}", VALUE, template)
        case ast.Call(
            ast.Attribute(_, "join"),
            [ast.List([ast.Constant(str(first)), *words]) | ast.Tuple([ast.Constant(str(first)), *words])],
        ) if first.startswith("pyswarm"):
            return " ".join([first, *map(_text_of, words)])
    return VALUE


def suggestions(path: str, module: ast.Module) -> Iterator[tuple[int, Suggestion]]:
    """Yields each command that a module builds, with the number of its line. A call whose words depend on a
    condition gives one command for each case."""
    for statement in module.body:
        for function in statement.body if isinstance(statement, ast.ClassDef) else [statement]:
            for call in ast.walk(function):
                if _is_call_of(call, *_BUILDERS) or _twin_verb(call) is not None:
                    for suggestion in _Reader(path, module, function).commands(call):
                        yield call.lineno, suggestion


def _is_call_of(node: ast.AST, *names: str) -> bool:
    return isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in names


def _twin_verb(node: ast.AST) -> int | None:
    """Returns the position of the fixed verb in a call that builds a command of both ``stack`` and ``compose``."""
    if not isinstance(node, ast.Call) or not ast.unparse(node.func).endswith(_TWIN_BUILDERS):
        return None
    return next((position for position, given in enumerate(node.args) if isinstance(given, ast.Constant)), None)


class _Reader:
    """Works out the arguments of the calls in one function."""

    def __init__(self, path: str, module: ast.Module, function: ast.AST) -> None:
        self._path = path
        self._module = module
        self._function = function

    def commands(self, node: ast.expr) -> list[Suggestion]:
        """Returns the commands that an expression can stand for."""
        if isinstance(node, ast.Constant):
            return [Suggestion(node.value, ())]
        if isinstance(node, ast.IfExp):
            return self.commands(node.body) + self.commands(node.orelse)
        if _is_call_of(node, *_BUILDERS):
            found = []
            for start, *choices in product(self.commands(node.args[0]), *map(self._choices, node.args[1:])):
                added = [argument for choice in choices for argument in choice]
                found.append(Suggestion(start.start, (*start.arguments, *added)))
            return found
        if (position := _twin_verb(node)) is not None:
            verb, found = node.args[position].value, []
            for choices in product(*map(self._choices, node.args[position + 1 :])):
                added = [argument for choice in choices for argument in choice]
                found.append(Suggestion(f"pyswarm stack {verb}", (VALUE, *added)))
                found.append(Suggestion("pyswarm compose", (Option("-p", VALUE), verb, *added)))
            return found
        if _is_call_of(node, "compose_command"):
            return [Suggestion("docker compose", ())]
        if assigned := self._assigned(node):
            return [command for value in assigned for command in self.commands(value)]
        source = ast.unparse(node)
        assert source in _CONTINUED_COMMANDS, f"{self._path}:{node.lineno}: the command has no fixed words"
        starts = _CONTINUED_IN_FILE.get(self._path, [_CONTINUED_COMMANDS[source]])
        return [Suggestion(start, ()) for start in starts]

    def _choices(self, node: ast.expr) -> list[list[str | Option]]:
        """Returns the alternative lists of arguments that one argument of a call can stand for."""
        if isinstance(node, ast.Constant):
            return [[node.value]]
        if isinstance(node, ast.IfExp):
            return self._choices(node.body) + self._choices(node.orelse)
        return [self._options(node.value if isinstance(node, ast.Starred) else node) or [VALUE]]

    def _options(self, node: ast.expr) -> list[str | Option]:
        """Returns the options in an expression, in the variable that it names and in the function it calls."""
        origins: list[ast.AST] = [node, *self._assigned(node)]
        for function in self._module.body:
            if isinstance(function, ast.FunctionDef) and _is_call_of(node, function.name):
                origins.append(function)
        options: list[str | Option] = []
        for origin in origins:
            for call in ast.walk(origin):
                # An option whose name is not fixed cannot be checked here.
                if _is_call_of(call, "option") and isinstance(call.args[0], ast.Constant):
                    options.append(Option(call.args[0].value, _text_of(call.args[1]) if call.args[1:] else None))
        return options

    def _assigned(self, node: ast.expr) -> list[ast.expr]:
        """Returns all that the function puts into a variable. The list is empty if the node is no variable."""
        if not isinstance(node, ast.Name):
            return []
        values = []
        for statement in ast.walk(self._function):
            match statement:
                case (
                    ast.Assign([ast.Name(name)], value)
                    | ast.AnnAssign(ast.Name(name), _, ast.expr() as value)
                    | ast.AugAssign(ast.Name(name), _, value)
                    | ast.Call(ast.Attribute(ast.Name(name), "append"), [value])
                ) if name == node.id:
                    values.append(value)
        return values
