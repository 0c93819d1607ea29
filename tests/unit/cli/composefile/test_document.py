"""YAML of stack files: the values of plain text, their positions, and errors with file and line."""

import math
from typing import Any

import pytest

from pyswarm.cli.composefile.syntax.document import documents
from pyswarm.cli.composefile.syntax.scalars import as_text, resolve
from pyswarm.cli.composefile.syntax.shapes import plain
from pyswarm.cli.shared.errors import CliError


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("", None), ("~", None), ("null", None), ("true", True), ("False", False), ("yes", "yes"), ("on", "on"),
        ("12", 12), ("+12", 12), ("-3", -3), ("0777", 511), ("0o17", 15), ("0x1F", 31), ("0b101", 5),
        ("1_000", 1000), ("08", 8.0), ("1.50", 1.5), ("1e3", 1000.0), (".5", 0.5), ("1.", 1.0), (".inf", math.inf),
        ("-.INF", -math.inf), ("12:30", "12:30"), ("22:22:22", "22:22:22"), ("2020-01-01", "2020-01-01"),
        ("1.2.3", "1.2.3"), ("0x", "0x"), ("-", "-"), ("_1", "_1"), ("1a", "1a"), ("0b", "0b"), (".", "."),
    ],
)  # fmt: skip
def test_plain_values_have_the_types_that_docker_gives_them(text: str, value: Any) -> None:
    assert resolve(text) == value
    assert type(resolve(text)) is type(value)


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (1.5, "1.5"), (1000.0, "1000"), (1e21, "1e+21"), (1e20, "100000000000000000000"), (1e-5, "1e-05"),
        (0.0001, "0.0001"), (1.2345e30, "1.2345e+30"), (math.inf, "+Inf"), (True, "true"), (7, "7"), ("a", "a"),
    ],
)  # fmt: skip
def test_numbers_are_written_as_go_writes_them(value: Any, text: str) -> None:
    assert as_text(value) == text


def test_each_value_has_its_line_number() -> None:
    file = documents(b"a:\n  b:\n    - x\n    - y: 1\n\n  c: >\n    long\n    text\n", "f.yml")[0]

    def line(*keys: str) -> int:
        found = file.get(*keys)
        assert found is not None
        return found.line

    assert [line("a"), line("a", "b"), line("a", "c")] == [1, 2, 6]
    items = file.get("a", "b")
    assert items is not None
    assert [item.line for item in items.data] == [3, 4]


def test_carriage_returns_and_a_byte_order_mark_are_ignored() -> None:
    file = documents(b"\xef\xbb\xbfa: 1\r\nb:\r\n  - x\r\n", "f.yml")[0]

    assert plain(file) == {"a": 1, "b": ["x"]}
    b = file.get("b")
    assert b is not None
    assert b.line == 2


def test_anchors_aliases_and_merge_keys_are_resolved() -> None:
    (file,) = documents(
        b"base: &base {image: a, tty: true}\nother: &other {image: b, user: u}\n"
        b"one:\n  tty: false\n  <<: *base\ntwo:\n  <<: [*other, *base]\nthree: *base\nquoted: {'<<': 1}\n",
        "f.yml",
    )

    assert plain(file)["one"] == {"image": "a", "tty": False}
    assert plain(file)["two"] == {"image": "b", "user": "u", "tty": True}
    assert plain(file)["three"] == {"image": "a", "tty": True}
    assert plain(file)["quoted"] == {"<<": 1}


def test_explicit_tags_determine_the_type() -> None:
    assert plain(documents(b"a: !!str 12\nb: !!int '12'\nc: !!float 1.5\nd: !!map {}\ne: '12'\n", "f")[0]) == {
        "a": "12", "b": 12, "c": 1.5, "d": {}, "e": "12",
    }  # fmt: skip


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("{!!merge <<: {b: 1}, c: 2}", {"b": 1, "c": 2}),
        ("[curl, http://web/?a=b, :80, ?x, done:]", ["curl", "http://web/?a=b", ":80", "?x", "done:"]),
        ('{b:, c:d, "e":1}', {"b": None, "c:d": None, "e": 1}),
        ("[&x 1, &x 2, *x, &v1.2 3, *v1.2]", [1, 2, 2, 3, 3]),
        ("[!own 010, !!binary aGk=, !!float 1, !!str\t1]", ["010", "hi", 1, "1"]),
        ("!!python/object:os.system [x]", ["x"]),
        ("!!set {b}", {"b": None}),
        ('"it\\\'s"', "it's"),
        ("|-\t# c\n  b", "b"),
        (">+2#c\n   b\n", " b\n\n"),
        ("b\n  \tc\n\n  d", "b c\nd"),
        ("b\n# c\n\t# d\n\t", "b"),
        ("b\n---\n# nothing more\n...", "b"),
    ],
)
def test_spellings_of_go_yaml_are_accepted(text: str, value: Any) -> None:
    assert [plain(document) for document in documents(f"a: {text}\n".encode(), "f")] == [{"a": value}]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "f.yml: the file is empty"),
        ("\n# only a comment\n", "f.yml: the file is empty"),
        ("null\n", "f.yml: the file is empty"),
        ("- a\n", "f.yml:1: the top level must be a mapping, such as services: {...}"),
        ("just text\n", "f.yml:1: the top level must be a mapping, such as services: {...}"),
        ("a: 1\nb: [1\nc: 2\n", "f.yml:3: this is not YAML: expected ',' or ']', but got ':'"),
        (
            "a: 1\nb: [1\nc: 2\n",
            "f.yml:3: this is not YAML: expected ',' or ']', but got ':'; a quote or bracket may be missing",
        ),
        (
            "a: 'x\nb: 2\n",
            "f.yml:3: this is not YAML: found unexpected end of stream; a quote or bracket may be missing",
        ),
        (
            "a:\n  b:\n    c: 1\n   d: 2\n",
            "f.yml:4: this is not YAML: this line does not fit into what begins in line 2",
        ),
        (
            "a:\n  - B=1\n  C: 2\n",
            "f.yml:3: this is not YAML: this line does not fit into what begins in line 2",
        ),
        ("a: b: c\n", "f.yml:1: this is not YAML: mapping values are not allowed here"),
        (
            "a:\n  b:\u00a0x\n  c: 1\n",
            "f.yml:3: this is not YAML: mapping values are not allowed here; there is a no-break space",
        ),
        ("a:\n\tb: 1\n", "f.yml:2: this is not YAML: a tab indents the line; use spaces"),
        ("a:\n  b: 1\n\tc: 2\n", "f.yml:3: this is not YAML: a tab indents the line; use spaces"),
        ("a: 1\nb: 2\na: 3\n", "f.yml:3: a: this key is given twice, first in line 1"),
        ("a:\n  b: 1\n  c: 2\n  b: 3\n", "f.yml:4: a.b: this key is given twice, first in line 2"),
        ("a: *nope\n", "f.yml:1: this is not YAML: found undefined alias 'nope'"),
        ("a: &a\n  b: *a\n", "f.yml:2: a.b: an alias refers to a value that contains it"),
        ("a: &a\n  <<: *a\n", "f.yml:2: a.<<: an alias refers to a value that contains it"),
        ("a: &a [1, *a]\n", "f.yml:1: a.1: an alias refers to a value that contains it"),
        ("a:\n  <<: text\n", "f.yml:2: a.<<: only mappings can be merged"),
        ("a: !!binary /w==\n", "f.yml:1: a: a !!binary value must be UTF-8 text in base64"),
        ("a: !!int x\n", "f.yml:1: a: the value does not fit its tag !!int"),
        ("a: * b\n", "f.yml:1: this is not YAML: text that begins with * or & must be put in quotes"),
        ("a: {1: x}\n", "f.yml:1: a.1: a key must be text: put it in quotes"),
        ("a: {[x]: y}\n", "f.yml:1: a: a key must be plain text"),
        ("a: 1\nb: \x01\n", "f.yml:2: this is not YAML: the character U+0001 is not allowed"),
        ("[" * 5000, "f.yml:1: this is nested too deeply: the limit is 100 levels"),
    ],
)
def test_invalid_yaml_is_refused_in_one_line(text: str, message: str) -> None:
    with pytest.raises(CliError) as caught:
        documents(text.encode(), "f.yml")
    assert str(caught.value).startswith(message)
    assert "\n" not in str(caught.value)


def test_other_encodings_are_refused() -> None:
    with pytest.raises(CliError, match=r"^f.yml:2: this is not YAML: the text is not encoded in UTF-8$"):
        documents(b"a: 1\nb: \xff\n", "f.yml")


def test_an_emoji_in_a_json_file_is_one_character() -> None:
    (top,) = documents(rb'{"\ud83d\ude00": "\ufeffa\ud83d\ude00"}', "f.json")
    assert plain(top) == {"\U0001f600": "\ufeffa\U0001f600"}


@pytest.mark.parametrize("escape", [rb"\ud83d", rb"\udca9", rb"\ude00\ud83d", rb"\U00110000", rb"\Uffffffff"])
def test_an_escape_that_is_no_character_is_refused_with_its_line(escape: bytes) -> None:
    with pytest.raises(CliError, match=r"^f\.yml:2: this is not YAML: an escape sequence stands for no character"):
        documents(b'a: 1\nb: "%s"\n' % escape, "f.yml")
