"""A shell splits a suggested command into the arguments that it was built from."""

import subprocess

import pytest

from pyswarm.common.command_lines import command_line, option, quoted_command

AWKWARD = [
    "",
    "a b",
    "ann's",
    'say "hi"',
    "ann's $HOME",
    "it's `id`!",
    "a\\b",
    "*",
    "~",
    "#1",
    "a;b",
    "写真\u3000集",
]


@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize("is_in_sentence", [False, True])
def test_a_shell_passes_each_value_on_unchanged(shell: str, is_in_sentence: bool) -> None:
    options = [option("--name", value) for value in AWKWARD]
    line = command_line("printf '%s\\n'", *AWKWARD, *options)
    if is_in_sentence:
        line = quoted_command("printf '%s\\n'", *AWKWARD, *options)[1:-1]
    printed = subprocess.run([shell, "-c", line], capture_output=True, encoding="utf-8", check=True).stdout
    expected = list(AWKWARD)
    for value in AWKWARD:
        expected += ["--name", value] if value else ["--name="]
    assert printed.split("\n")[:-1] == expected


def test_arguments_keep_their_order() -> None:
    line = command_line("pyswarm volume update", "h1/data", option("--size", "2G"), option("--detach"))
    assert line == "pyswarm volume update h1/data --size 2G --detach"


def test_an_operand_with_a_dash_follows_all_options() -> None:
    line = command_line("pyswarm secret update", "key", "-key.pem", option("--label", "-x"), "last")
    assert line == "pyswarm secret update key --label -x -- -key.pem last"


def test_a_command_can_be_continued() -> None:
    up = command_line("pyswarm compose", option("-f", "my shop.yml"), "up", "-web")
    continued = quoted_command(up, option("--keep-data"), "db")
    assert continued == """'pyswarm compose -f "my shop.yml" up --keep-data -- -web db'"""


def test_a_single_dash_is_an_ordinary_operand() -> None:
    assert command_line("pyswarm secret update", "key", "-") == "pyswarm secret update key -"


@pytest.mark.parametrize(
    ("operands", "expected"),
    [
        (["h1/data"], "'pyswarm volume rm h1/data'"),
        (["h1:/my data"], "'pyswarm volume rm \"h1:/my data\"'"),
        (["h1:/$data"], "\"pyswarm volume rm 'h1:/$data'\""),
        (["h1:/ann's"], '`pyswarm volume rm "h1:/ann\'s"`'),
        (["h1:/`", "h1:/ann's"], "\u201cpyswarm volume rm 'h1:/`' \"h1:/ann's\"\u201d"),
    ],
)
def test_the_quotes_around_a_command_differ_from_those_inside(operands: list[str], expected: str) -> None:
    assert quoted_command("pyswarm volume rm", *operands) == expected
