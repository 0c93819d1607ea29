"""``pyswarm help`` and ``pyswarm --version``."""

import re

import pytest
from click.testing import CliRunner

from pyswarm.cli.main import root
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
