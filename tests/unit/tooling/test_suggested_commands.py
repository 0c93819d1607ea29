"""The client's parser accepts every command that a message suggests, with the intended arguments."""

import ast
from collections import Counter
from collections.abc import Iterable

import click
import pytest
from support.suggested_commands import VALUE, Suggestion, built_by_hand, mentions, parse, sources, suggestions

from pyswarm.common.command_lines import Option, command_line, quoted_command

AWKWARD_VALUES = ["h1:/srv/my data", "--force", '-ann\'s "$HOME" `x` *']
#: This module repeats the arguments that the user has typed, so its calls have no words of their own.
TYPED_COMMAND = "cli/parsing/typed_command.py"
#: The files in which a text may have a value in what looks like a command, each with the reason.
EXEMPT_FILES = {
    "cli/commands/compose/group.py": "the output of 'compose version'",
    "cli/main.py": "the path of a command, which has no values",
    "common/volumes/archive.py": "the header of an archive",
    "overlay/firewall/plan.py": "rules for a firewall, with our own ports and devices",
}


def why_refused(suggestion: Suggestion, value: str) -> str:
    """Returns what goes wrong if the suggestion is pasted with this text for its values; empty if nothing does."""
    arguments: list[str | Option] = []
    for argument in suggestion.arguments:
        if isinstance(argument, Option):
            arguments.append(Option(argument.name, argument.value and argument.value.replace(VALUE, value)))
        elif argument.startswith("-"):
            return f"{argument} is passed as an operand, instead of as an option"
        else:
            arguments.append(argument.replace(VALUE, value))
    for line in (command_line(suggestion.start, *arguments), quoted_command(suggestion.start, *arguments)[1:-1]):
        try:
            parsed = parse(line)
        except click.ClickException as exc:
            return f"{line}: {exc.format_message()}"
        if parsed.missing:
            return f"{line}: {parsed.missing[0]} is missing"
        operands = [argument for argument in arguments if isinstance(argument, str)]
        if Counter(operands) - Counter([*parsed.path, *parsed.operands]):
            return f"{line}: the operands are {parsed.operands}"
        for given in arguments:
            if isinstance(given, Option) and given.value and given.value not in parsed.options.get(given.name, ()):
                return f"{line}: {given.name} does not get its value"
    return ""


def faults_of(path: str, found: Iterable[tuple[int, Suggestion]]) -> list[str]:
    """Returns a line for each command of a module that the client would refuse or misread."""
    faults = []
    for line_number, suggestion in found:
        if suggestion.start.partition(" ")[0] == "pyswarm":
            reasons = [why_refused(suggestion, value) for value in AWKWARD_VALUES]
            faults += [f"{path}:{line_number}: {reason}" for reason in reasons if reason][:1]
    return faults


def test_the_parser_accepts_each_command_with_the_intended_arguments() -> None:
    found = {path: list(suggestions(path, module)) for path, module in sources().items() if path != TYPED_COMMAND}
    assert sum(map(len, found.values())) > 200
    assert [fault for path, in_module in found.items() for fault in faults_of(path, in_module)] == []


def test_the_parser_knows_each_command_without_values() -> None:
    """A message may name a command without its operands, or an option without its value."""
    found = [(path, *mention) for path, module in sources().items() for mention in mentions(module)]
    assert len(found) > 100
    faults = []
    for path, line_number, line in found:
        try:
            parse(line)
        except click.BadOptionUsage:
            parse(f"{line} VALUE")
        except click.ClickException as exc:
            faults.append(f"{path}:{line_number}: {line}: {exc.format_message()}")
    assert faults == []


def test_no_command_with_a_value_is_built_by_hand() -> None:
    places = []
    for path, module in sources().items():
        if path not in EXEMPT_FILES:
            places += [f"{path}:{line_number}" for line_number in built_by_hand(module)]
    assert places == [], "build these with command_line or quoted_command of common/command_lines.py"


@pytest.mark.parametrize(
    "source",
    [
        """f"remove it with 'pyswarm volume rm {ref}'\"""",
        """f"Bring it back: pyswarm compose -p {project} restore\"""",
        """f"run 'pyswarm {verb} web'\"""",
        """f"run 'docker stop {name}' there\"""",
        """f"run '{typed} --keep-data'\"""",
        """f"run '{removal_command(volume)}'\"""",
        """"pyswarm volume rm " + ref""",
        """"pyswarm volume rm %s" % ref""",
        """"pyswarm volume rm {}".format(ref)""",
        """" ".join(["pyswarm volume rm", *refs])""",
        """shlex.join(("pyswarm", "volume", "rm", ref))""",
    ],
)
def test_a_command_that_is_built_by_hand_is_noticed(source: str) -> None:
    assert list(built_by_hand(ast.parse(f"message = {source}"))) == [1]


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ('"pyswarm volume delete", ref', "unexpected argument delete"),
        ('"pyswarm volume rm", option("--now"), ref', "No such option"),
        ('"pyswarm volume rm", "--force", ref', "is passed as an operand"),
        ('"pyswarm volume move", ref', "is missing"),
        ('"pyswarm volume move", ref, node, other', "unexpected argument"),
        ('"pyswarm service update --image", image, name', "the operands are"),
    ],
)
def test_a_wrong_command_is_noticed(arguments: str, reason: str) -> None:
    module = ast.parse(f"def remedy(): return command_line({arguments})")
    (fault,) = faults_of("example.py", suggestions("example.py", module))
    assert reason in fault
