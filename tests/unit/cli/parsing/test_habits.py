"""Rules for all commands: typos, the spellings of values, and the answers to Docker Compose's options."""

import re
from collections.abc import Iterator
from typing import Any

import click
import pytest
from support.command_tree import all_commands, options_of
from support.suggested_commands import parse

from pyswarm.cli.main import root
from pyswarm.cli.parsing.base import UnsupportedOption
from pyswarm.cli.shared.errors import CliError, UsageError

#: Docker's options for durations, which take what Docker takes.
DOCKERS = re.compile(r"--(health-|restart-|rollback-|update-(delay|monitor)|stop-grace|cert-expiry|dispatcher-)")


def run(line: str) -> None:
    root.main(["-H", "unix:///nonexistent/pyswarm.sock", *line.split()], "pyswarm", standalone_mode=False)


def typos(word: str) -> Iterator[str]:
    yield word + word[-1]
    yield word[:-2] + word[-1] + word[-2]
    yield word[1] + word[0] + word[2:]
    if len(word) > 3:
        yield word[:-1]


def test_a_typo_gets_the_nearest_command() -> None:
    for path in filter(None, all_commands()):
        group, _, name = path.rpartition(" ")
        for typo in set(typos(name)) - {name}:
            with pytest.raises(click.UsageError, match=f"Did you mean .*'{name}'"):
                run(f"{group} {typo}")
    with pytest.raises(UsageError, match="Did you mean 'status'\\?"):
        run("help stauts")
    with pytest.raises(click.UsageError, match=r"No such command 'xyzzy'\.$"):
        run("xyzzy")


def own_params(*kinds: str) -> list[click.Parameter]:
    params = (param for command in all_commands().values() for param in command.params)
    found = [param for param in params if param.type.name in kinds or param.metavar in kinds]
    assert found
    return [param for param in found if not DOCKERS.match(param.opts[0])]


def value(param: click.Parameter, given: Any) -> Any:
    return param.process_value(click.Context(root), given)


def test_durations_and_times_take_days_and_weeks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("time.time", lambda: 1e9)
    for param in own_params("duration", "DURATION", "seconds", "time"):
        # Some options allow at most an hour.
        for spelling, in_hours in (("0.025d", "0.6h"), ("0.005w", "0.84h"), ("0d30m", "0h30m")):
            assert value(param, spelling) == value(param, in_hours), param
        if "--timeout" in param.opts:
            assert value(param, "90") == value(param, "1m30s")


def test_sizes_take_the_same_units() -> None:
    for param in own_params("bytes"):
        assert {value(param, text) for text in ("1g", "1G", "1GB", "1GiB", "1024m")} == {2**30}, param


def test_booleans_take_the_values_of_flags() -> None:
    for param in own_params("boolean", "true|false"):
        if not param.is_flag:
            assert [value(param, text) for text in ("1", "T", "0", "False")] == ["true", "true", "false", "false"]


def test_lists_of_names_take_commas() -> None:
    for param in own_params("NAME", "STACK", "PATTERN", "NODE", "[USER@]HOST"):
        if param.multiple and param.opts[0] not in ("--profile", "--env-rm", "--ulimit-rm"):  # These are Docker's.
            assert value(param, ["bind,device"]) == value(param, ["bind", "device"]), param


def test_a_lone_comma_does_not_give_a_user_all_stacks() -> None:
    with pytest.raises(click.BadParameter, match="names nothing"):
        run("user update ann --stack ,")


def test_a_refused_option_of_compose_names_a_substitute() -> None:
    for path in (path for path in all_commands() if path.startswith("compose")):
        assert "--dry-run" in options_of(path), path
        for name, option in options_of(path).items():
            if isinstance(option, UnsupportedOption):
                with pytest.raises(CliError, match=f"{name} is not supported: ."):
                    run(f"{path} {name}" if option.is_flag else f"{path} {name}=1")
                for suggested in re.findall(r"'(?:pyswarm |(?=compose ))(.*?)'", option.substitute):
                    assert not parse(f"pyswarm {suggested}").missing


def test_a_refused_or_ignored_flag_may_be_turned_off() -> None:
    up = all_commands()["compose up"]
    assert up.make_context("up", ["--menu=false", "--no-color=true"]).params == up.make_context("up", []).params
