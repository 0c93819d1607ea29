"""Compose's variables, env files and commands. ``integration/test_compose_projects.py`` compares with Compose."""

from pathlib import Path

import pytest

from pyswarm.cli.composefile.syntax.budget import SizeBudget
from pyswarm.cli.composefile.syntax.dotenv import EnvFiles
from pyswarm.cli.composefile.syntax.interpolation import ComposeInterpolation
from pyswarm.cli.composefile.syntax.value import Value
from pyswarm.cli.composefile.syntax.words import split_as_compose
from pyswarm.cli.shared.errors import CliError

ENVIRONMENT = {"SET": "set", "EMPTY": ""}


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def interpolated(text: str, **environment: str) -> str:
    return str(
        ComposeInterpolation(ENVIRONMENT | environment, SizeBudget()).apply(Value(text, "f", 1), "key").data
    )


def read(content: bytes, raw: bool = False) -> dict[str, str]:
    Path("v.env").write_bytes(content)
    files = EnvFiles(ENVIRONMENT, SizeBudget())
    files.read("v.env", raw=raw)
    return files.variables


@pytest.mark.parametrize(
    ("text", "result"),
    [
        ("${NONE:-${EMPTY:-$SET}}!", "set!"), ("${EMPTY:+a}|${EMPTY+b}|${SET:+c}", "|b|c"), ("$SET-x", "set-x"),
        ("5$ $1 $(a) $$SET", "5$ $1 $(a) $SET"), ("${SET:-${NONE:?}}", "set"), ('${NONE:-{"a": 1}}', '{"a": 1}'),
    ],
)  # fmt: skip
def test_variables_are_replaced(text: str, result: str) -> None:
    assert interpolated(text) == result


def test_variables_cannot_be_nested_without_end() -> None:
    assert interpolated("${A:-" * 32 + "x" + "}" * 32) == "x"
    with pytest.raises(CliError, match=r"^f:1: key: variables are nested too deeply: the limit is 32 levels$"):
        interpolated("${A:-" * 1000 + "}" * 1000)


def test_a_variable_counts_each_time_it_is_used() -> None:
    with pytest.raises(CliError, match="exceeds the limit of 16000000 characters"):
        interpolated("$LONG" * 17, LONG="x" * 10**6)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_env_files_mean_the_same_however_they_are_saved(encoding: str, line_end: str) -> None:
    text = "export A = é # c\n\nB=\"$A\\t\n$SET\"\nC='$A'\nNONE\nSET".replace("\n", line_end)
    assert read(text.encode(encoding)) == {"A": "é", "B": "é\t\nset", "C": "$A", "SET": "set"}


def test_comments_may_have_any_encoding() -> None:
    assert read("# für\nA=1 # für\n".encode("cp1252")) == {"A": "1"}


def test_raw_files_keep_their_values() -> None:
    assert read(b"A='$SET' # c\nSET\n", raw=True) == {"A": "'$SET' # c", "SET": "set"}


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"A='1\n2'\nB=\"secret\n", 'v.env:3: B: the quote " that begins the value is not closed'),
        (b"\nset A=1\n", 'v.env:2: the name "set A" has a space; write NAME=value, or # for a comment'),
        (b"A/B=1\n", "v.env:1: A: unexpected character '/' in a variable's name; write NAME=value"),
        (b"A=${NONE:?set it}\n", "v.env:1: A: required variable NONE is missing a value: set it"),
        (b"A=f\xfcr\n", "v.env:1: A: the value is not encoded in UTF-8; save the file as UTF-8"),
        ("A=1\n".encode("utf-16-le"), "v.env:1: the text is not encoded in UTF-8; save the file as UTF-8"),
    ],
)
def test_a_wrong_line_is_named(content: bytes, message: str) -> None:
    with pytest.raises(CliError) as caught:
        read(content)
    assert str(caught.value) == message


@pytest.mark.parametrize(
    ("line", "words", "ignored"),
    [
        ("a #b '' \"c d\"\\t", ["a", "#b", "", "c d\t"], ""),
        ("a $(b c) `d e`", ["a", "$(b c)", "`d e`"], ""),
        ("a 'b;' && c", ["a", "b;"], "&& c"),
        ("a 2>&1", ["a"], "2>&1"),
    ],
)
def test_a_command_ends_at_the_first_operator(line: str, words: list[str], ignored: str) -> None:
    assert split_as_compose(line) == (words, ignored)
