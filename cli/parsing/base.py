"""Extends click for declaring commands: groups that import their commands lazily, option values that are parsed as
Docker parses them, and Docker's options that pyswarm refuses.
"""

import importlib
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from fnmatch import fnmatchcase
from functools import update_wrapper
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from pyswarm.cli.parsing.completion import complete_names
from pyswarm.cli.parsing.typos import nearest_words
from pyswarm.cli.shared.errors import CliError, DaemonError, NoDaemon, UsageError, not_supported, with_advice
from pyswarm.cli.shared.messages import add_warnings
from pyswarm.common.error_length import with_short_quotes
from pyswarm.common.errors import Leaderless

if TYPE_CHECKING:
    from pyswarm.cli.api.client import Client

Function = Callable[..., Any]


class LazyCommand(NamedTuple):
    """Describes a command without importing it: its module below ``pyswarm.cli``, its name in that module, its
    one-line help, and its aliases separated by spaces. With ``arguments``, the name is that of a function which
    makes the command from them.
    """

    module: str
    name: str
    help: str
    alias: str = ""
    arguments: tuple[object, ...] = ()

    def load(self) -> click.Command:
        """Imports and returns the command."""
        found = getattr(importlib.import_module(f"pyswarm.cli.{self.module}"), self.name)
        loaded: click.Command = found(*self.arguments) if self.arguments else found
        return loaded


class _WithSwitchValues(click.Command):
    """A click command whose boolean flags also accept ``=true`` and ``=false``, as Docker's do."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        given, switches = self._without_switch_values(ctx, args)
        rest = super().parse_args(ctx, given)
        ctx.params.update(switches)
        return rest

    def _without_switch_values(self, ctx: click.Context, args: list[str]) -> tuple[list[str], dict[str, bool]]:
        """Parses the arguments of the form ``--flag=BOOLEAN``, which click would reject. Returns the arguments for
        click, and the values of those flags by parameter name.

        Arguments after ``--`` are left alone. So is everything from the first positional argument on, if the
        command allows no options after it, as when the rest is a container's command line.
        """
        options = {opt: p for p in self.get_params(ctx) if isinstance(p, click.Option) for opt in p.opts}
        kept: list[str] = []
        switches: dict[str, bool] = {}
        position = 0
        while position < len(args):
            arg = args[position]
            if arg == "--" or (not arg.startswith("-") and not ctx.allow_interspersed_args):
                break
            position += 1
            name, separator, value = arg.partition("=")
            option = options.get(name)
            if separator and option is not None and option.is_flag and option.name is not None:
                is_on = _SWITCH.convert(value, option, ctx)
                if option.expose_value:
                    switches[option.name] = is_on
                if is_on:
                    kept.append(name)
                continue
            kept.append(arg)
            if self._takes_next_word(options, arg) and position < len(args):
                kept.append(args[position])
                position += 1
        return kept + args[position:], switches

    @classmethod
    def _takes_next_word(cls, options: dict[str, click.Option], arg: str) -> bool:
        """Returns whether ``arg`` ends with an option whose value is the next word, as in ``--env`` or ``-te``."""
        if not arg.startswith("-") or "=" in arg:
            return False
        if arg.startswith("--"):
            option = options.get(arg)
        elif cls._takes_rest(options, arg):
            return False
        else:
            option = options.get(f"-{arg[-1]}")
        return option is not None and not option.is_flag

    @staticmethod
    def _takes_rest(options: dict[str, click.Option], arg: str) -> bool:
        """Returns whether a word of short options has an option's value attached, as in ``-eX``."""
        return any(
            (option := options.get(f"-{letter}")) is not None and not option.is_flag for letter in arg[1:-1]
        )


def parse_switch(value: str) -> bool:
    """Parses a boolean as Docker does. Raises ValueError with Docker's message."""
    if value.lower() not in ("true", "false", "1", "0", "t", "f"):
        raise ValueError(f'strconv.ParseBool: parsing "{value}": invalid syntax')
    return value.lower() in ("true", "1", "t")


class LazyGroup(_WithSwitchValues, click.Group):
    """A command group that lists its commands and their help from ``entries``, and imports a command only when it
    is used.

    ``headings`` maps each heading of the help to the space-separated names of its commands. ``start_here`` has the
    commands with which the help begins, by their words after the group's, each with a one-line help.
    """

    def __init__(
        self,
        *args: Any,
        entries: Mapping[str, LazyCommand],
        headings: Mapping[str, str] | None = None,
        start_here: Mapping[str, str] | None = None,
        **kwargs: Any,
    ) -> None:
        super().__init__(*args, **kwargs)
        self._entries = entries
        self._headings = headings or {}
        self._start_here = start_here or {}

    def list_commands(self, ctx: click.Context) -> list[str]:
        return [*super().list_commands(ctx), *self._entries]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        for name, entry in self._entries.items():
            if cmd_name in (name, *entry.alias.split()):
                return entry.load()
        return super().get_command(ctx, cmd_name)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        try:
            return super().resolve_command(ctx, args)
        except click.NoSuchCommand as exc:
            raise click.UsageError(exc.message + self.suggestion(ctx, exc.command_name), ctx) from None

    def suggestion(self, ctx: click.Context, typed: str) -> str:
        """Returns a space and a question that names the commands nearest to a mistyped one, or an empty text."""
        aliases = [alias for entry in self._entries.values() for alias in entry.alias.split()]
        nearest = " or ".join(f"'{name}'" for name in nearest_words(typed, [*self.list_commands(ctx), *aliases]))
        return f" Did you mean {nearest}?" if nearest else ""

    def sections(self) -> dict[str, Mapping[str, str]]:
        """Returns the help's lists of commands by their headings. Each has the one-line helps by the commands'
        names. The commands that no heading names come last.
        """
        rest = {name: entry.help for name, entry in self._entries.items()}
        rest |= {name: command.get_short_help_str(80) for name, command in self.commands.items()}
        sections = {"Start here": self._start_here}
        for heading, names in self._headings.items():
            sections[heading] = {name: rest.pop(name) for name in names.split()}
        sections["Other commands" if self._headings else "Commands"] = rest
        return {heading: rows for heading, rows in sections.items() if rows}

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Lists the commands before the options, as Docker's help does."""
        sections = self.sections()
        width = max(len(name) for rows in sections.values() for name in rows)
        for heading, rows in sections.items():
            with formatter.section(heading):
                formatter.write_dl([(name.ljust(width), text) for name, text in rows.items()])
        click.Command.format_options(self, ctx, formatter)


class Command(_WithSwitchValues):
    """A click command whose help ends with an example and with the commands that it is easily taken for, and may
    group its options under headings. It also enables shell completion of arguments that name existing objects,
    such as services. ``option_groups`` maps each heading to space-separated patterns of option names.
    """

    def __init__(
        self, *args: Any, example: str = "", option_groups: Mapping[str, str] | None = None, **kwargs: Any
    ) -> None:
        super().__init__(*args, **kwargs)
        self.example = example
        self._option_groups = option_groups or {}
        complete_names(self)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        if not self._option_groups:
            super().format_options(ctx, formatter)
            return
        sections: dict[str, list[tuple[str, str]]] = {heading: [] for heading in ("Options", *self._option_groups)}
        for param in sorted(self.get_params(ctx), key=_long_name):
            if isinstance(param, click.Option) and (row := param.get_help_record(ctx)):
                sections[self._heading(_long_name(param))].append(row)
        for heading, rows in sections.items():
            with formatter.section(heading):
                formatter.write_dl(rows)

    def _heading(self, name: str) -> str:
        """Returns the heading under which the help lists the option with this long name."""
        name = name.removesuffix("-add").removesuffix("-rm")
        for heading, patterns in self._option_groups.items():
            if any(fnmatchcase(name, pattern) for pattern in patterns.split()):
                return heading
        return "Options"

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        # Imported here, as only the help needs it.
        from pyswarm.cli.parsing.similar_commands import similar_commands

        formatter.write_paragraph()
        with formatter.section("Example"):
            for line in self.example.splitlines():
                formatter.write(" " * formatter.current_indent + line + "\n")
        if similar := similar_commands(ctx):
            with formatter.section("See also"):
                formatter.write_dl(list(similar.items()))

    def with_operand(self, words: list[str], operand: str) -> list[str]:
        """Returns the words of a call of this command, with a further operand before their first one."""
        options = {opt: param for param in self.params if isinstance(param, click.Option) for opt in param.opts}
        position = 0
        while position < len(words) and words[position].startswith("-"):
            position += 2 if self._takes_next_word(options, words[position]) else 1
        return [*words[:position], operand, *words[position:]]


def _long_name(param: click.Parameter) -> str:
    return max(param.opts, key=len).removeprefix("--")


def command(name: str, example: str, **kwargs: Any) -> Callable[[Callable[..., Any]], click.Command]:
    """Returns the decorator that declares a command, whose help shows ``example``."""
    settings = {"help_option_names": ["--help"], **kwargs.pop("context_settings", {})}
    return click.command(name, cls=Command, example=example, context_settings=settings, **kwargs)


#: Commands that act on one host. With a context, they go to the context's own host and never to another manager.
_FOR_ONE_HOST = frozenset(
    {
        "network capture", "network connect", "network disconnect",
        "swarm advertise", "swarm init", "swarm join", "swarm leave", "swarm restore", "swarm unlock",
    }
)  # fmt: skip


def pass_client(function: Callable[..., Any]) -> Callable[..., Any]:
    """Decorates a command's function so that it gets a client of the chosen daemon as its first argument. The
    client connects only at its first request.
    """

    def run(*args: Any, **kwargs: Any) -> Any:
        # These are imported here, as the help and commands that are refused early need no HTTP.
        from pyswarm.cli.api.choice import chosen_endpoint
        from pyswarm.cli.api.client import Client
        from pyswarm.cli.api.endpoint import DEFAULT_CONTEXT
        from pyswarm.cli.api.host import DaemonHost

        ctx = click.get_current_context()
        name = f"{ctx.parent.command.name if ctx.parent else ''} {ctx.command.name}"
        endpoint = chosen_endpoint(ctx.find_root().params)
        # The host is closed last, as the command's own resources, such as a project's lock, need it to end.
        host = ctx.with_resource(closing(DaemonHost(endpoint, any_manager=name not in _FOR_ONE_HOST)))
        client = Client(host)
        try:
            return function(client, *args, **kwargs)
        except NoDaemon as exc:
            if name not in _FOR_ONE_HOST or endpoint.context == DEFAULT_CONTEXT or not endpoint.is_remote:
                raise
            remedy = f"'{name}' is for one host: to run it on another, name that with 'pyswarm -H URL'"
            raise NoDaemon(with_advice(exc, remedy)) from exc
        except UnicodeEncodeError as exc:
            if exc.encoding != "utf-8":
                raise
            # The arguments are not checked beforehand, because the name of a local file may have any bytes.
            raise CliError("a name or value is not UTF-8: check the arguments") from exc
        except CliError as exc:
            from pyswarm.cli.api.rights import reword_error

            reword_error(client, exc)
            raise

    return update_wrapper(run, function)


def may_be_stale(function: Callable[..., Any]) -> Callable[..., Any]:
    """Decorates a listing command with the option ``--stale``, which shows the connected manager's own, possibly
    outdated copy of the swarm's state instead of asking the leader. If the command fails for lack of a leader, the
    error suggests that option. Place this decorator below ``pass_client``.
    """

    def run(client: Any, *args: Any, stale: bool, **kwargs: Any) -> Any:
        client.stale = stale
        if stale:
            add_warnings(["this is what this manager knows; it may be stale"])
        try:
            return function(client, *args, **kwargs)
        except DaemonError as exc:
            if stale or exc.code != Leaderless.code:
                raise
            text = f"{exc} To list what this manager last knew, add --stale."
            raise DaemonError(exc.status, text, exc.code) from exc

    option = click.option("--stale", is_flag=True, help="Read this manager's own state instead of the leader's")
    return option(update_wrapper(run, function))


def flag_names(param: click.Parameter) -> str:
    """Returns an option's names as error messages show them, such as ``-e, --env``."""
    return ", ".join(sorted(param.opts, key=len))


class ParsedType(click.ParamType[Any]):
    """A click parameter type that converts values with ``parse``. A ValueError becomes a usage error worded like
    Docker's.
    """

    def __init__(self, name: str, parse: Callable[[str], Any]) -> None:
        self.name = name
        self._parse = parse

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if not isinstance(value, str):
            return value
        try:
            return self._parse(value)
        except ValueError as exc:
            names = flag_names(param) if param is not None else ""
            message = f'invalid argument "{value}" for "{names}" flag: {exc}'
            raise UsageError(with_short_quotes(message, value)) from None


#: The type of the value in ``--flag=VALUE``.
_SWITCH = ParsedType("boolean", parse_switch)


class UnsupportedOption(click.Option):
    """A hidden option that Docker has and pyswarm lacks. Using it fails with an error that names the option, and
    the ``substitute`` if there is one.
    """

    def __init__(self, names: Iterable[str], switch: bool = False, substitute: str = "") -> None:
        kind: dict[str, Any] = {"is_flag": True} if switch else {"multiple": True, "type": str}
        super().__init__([*names], hidden=True, expose_value=False, callback=self._refuse, **kind)
        self.substitute = substitute

    def _refuse(self, _ctx: click.Context, param: click.Parameter, value: Any) -> None:
        if not value:
            return
        name = max(param.opts, key=len)
        raise CliError(f"{name} is not supported: {self.substitute}") if self.substitute else not_supported(name)


def unsupported_option(text: str, substitute: str = "") -> UnsupportedOption:
    """Returns the option that a text describes: ``p/publish`` stands for ``-p, --publish`` with a value, and
    ``autolock!`` for the flag ``--autolock`` without a value.
    """
    *short, long = text.rstrip("!").split("/")
    return UnsupportedOption([f"--{long}", *(f"-{letter}" for letter in short)], text.endswith("!"), substitute)


def together(*options: Callable[[Function], Function]) -> Callable[[Function], Function]:
    """Combines several option decorators into one. The help lists the options in the given order."""

    def declare(function: Function) -> Function:
        for option in reversed(options):
            function = option(function)
        return function

    return declare


def refused(*options: str) -> Callable[[click.Command], click.Command]:
    """Returns a decorator that adds Docker's options which pyswarm does not support to a command, so that using
    one fails with a clear error. The ``options`` are written as for ``unsupported_option``.
    """

    def add(target: click.Command) -> click.Command:
        target.params.extend(map(unsupported_option, options))
        return target

    return add


def is_confirmed(client: "Client") -> bool:
    """Asks the user whether to continue, and returns the answer. If the swarm is remote, first prints which swarm
    it is, unless that was printed already.
    """
    client.host.announce()
    return click.confirm("Are you sure you want to continue?")
