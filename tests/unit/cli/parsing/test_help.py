"""The help texts, ``pyswarm help`` and ``pyswarm --version``."""

import re
from itertools import chain

import click
import pytest
from click.testing import CliRunner
from support.command_tree import all_commands
from support.suggested_commands import parse

from pyswarm.cli.main import root
from pyswarm.cli.parsing.similar_commands import SIMILAR_COMMANDS
from pyswarm.cli.shared.errors import UsageError
from pyswarm.cli.specs.help_groups import SERVICE_OPTION_GROUPS
from pyswarm.common.version import VERSION


@pytest.mark.parametrize("words", [[], ["service"], ["service", "create"], ["stack", "up"]])
def test_the_help_command_prints_the_same_as_the_help_option(words: list[str]) -> None:
    by_option = CliRunner().invoke(root, [*words, "--help"], prog_name="pyswarm").output
    assert CliRunner().invoke(root, ["help", *words], prog_name="pyswarm").output == by_option


@pytest.mark.parametrize("words", [["xyzzy"], ["service", "nothing"], ["version", "more"]])
def test_help_for_an_unknown_command_is_refused(words: list[str]) -> None:
    refusal = CliRunner().invoke(root, ["help", *words]).exception
    assert isinstance(refusal, UsageError)
    assert str(refusal) == f"'{' '.join(words)}' is not a command of pyswarm"


@pytest.mark.parametrize("option", ["-v", "--version"])
def test_the_version_is_printed_without_a_daemon(option: str) -> None:
    assert CliRunner().invoke(root, [option], prog_name="pyswarm").output == f"pyswarm {VERSION}\n"


@pytest.mark.parametrize(
    ("name", "general"),
    [("create", "detach help label name quiet"), ("update", "detach help label-add label-rm quiet")],
)
def test_service_options_are_listed_under_headings(name: str, general: str) -> None:
    text = CliRunner().invoke(root, ["service", name, "--help"]).output
    sections = {
        part.partition(":\n")[0]: re.findall(r"^  (?:-\w, )?--([\w-]+)", part, re.MULTILINE)
        for part in text.split("\n\n")
    }
    assert sections["Options"] == general.split(), "a new option needs a group in option_groups.py"
    assert all(sections[heading] for heading in SERVICE_OPTION_GROUPS)
    assert "update-order" in sections["Rolling updates"]


def help_sections(*words: str) -> dict[str, list[str]]:
    """Returns the first column of each list in a help text, by the list's heading."""
    text = CliRunner().invoke(root, [*words, "--help"], prog_name="pyswarm", catch_exceptions=False).output
    lists = re.findall(r"^(\w.*):\n((?:  .*\n)+)", text, re.MULTILINE)
    return {heading: re.findall(r"^  (\S.*?)  ", rows, re.MULTILINE) for heading, rows in lists}


def test_the_help_begins_with_the_ten_commands_that_matter() -> None:
    heading, commands = next(iter(help_sections().items()))
    assert heading == "Start here"
    assert commands[:2] == ["swarm create", "compose up"]
    assert len(set(commands) & all_commands().keys()) == len(commands) == 10
    assert help_sections("compose")["Common commands"][0] == "up"


def test_a_group_lists_each_command_once_and_at_most_ten_under_a_heading() -> None:
    for path, group in all_commands().items():
        if isinstance(group, click.Group):
            sections = help_sections(*path.split())
            assert list(sections)[-1] == "Options", path
            lists = [names for heading, names in sections.items() if heading not in ("Start here", "Options")]
            assert sorted(chain.from_iterable(lists)) == sorted(group.list_commands(click.Context(group))), path
            assert max(map(len, lists)) <= 10, path


def test_commands_that_are_easily_confused_name_each_other() -> None:
    for commands in SIMILAR_COMMANDS:
        for path in commands:
            assert commands.keys() - set(help_sections(*path.split())["See also"]) == {path}
    bringing_back = {"compose restore", "volume restore", "volume undelete", "volume restore-unsent"}
    assert bringing_back < set(help_sections("backup", "recover")["See also"])
    assert help_sections("stack", "down")["See also"] == ["stack stop"]
    assert "See also" not in help_sections("node", "ls")


def test_a_stack_lacks_only_the_commands_of_a_project_that_need_files() -> None:
    of_compose, of_stack = (
        {path.split()[1] for path in all_commands() if path.startswith(f"{group} ")}
        for group in ("compose", "stack")
    )
    # The words "up" and "down" are Docker's aliases of "stack deploy" and "stack rm".
    assert of_compose - of_stack == {"build", "pull", "run", "up", "down", "version"}


def test_the_help_of_a_stack_command_speaks_of_the_stack_and_has_valid_examples() -> None:
    for path, command in all_commands().items():
        if path.startswith("stack "):
            text = CliRunner().invoke(root, [*path.split(), "--help"]).output.partition("See also:")[0]
            assert not re.search(r"project|compose |'(up|down)\b", text), path
            for line in command.example.splitlines():
                parsed = parse(line[line.index("pyswarm") :].replace("=false", ""))
                assert (parsed.path, parsed.missing) == (path.split(), []), line
                assert parsed.operands[:1] == ([] if path in ("stack config", "stack ls") else ["app"]), line
