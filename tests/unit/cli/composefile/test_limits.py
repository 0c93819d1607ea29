"""Small input that stands for a huge stack or service is refused, with its position and the limit."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from pyswarm.cli.composefile.convert import contents
from pyswarm.cli.composefile.convert.stack import convert
from pyswarm.cli.composefile.project import schema as project_schema
from pyswarm.cli.composefile.stack.load import load
from pyswarm.cli.composefile.syntax import budget, document
from pyswarm.cli.composefile.syntax.data_files import refuse_large_data
from pyswarm.cli.composefile.syntax.document import documents
from pyswarm.cli.composefile.syntax.shapes import plain
from pyswarm.cli.main import root
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.specs.ports import MAX_PORTS
from pyswarm.manager.control.validate import ports

LONG = "x" * 10_000
VALUES, CHARS = "2000 values", "100000 characters"
LAUGHS = "x-a: &a [x, x, x, x, x, x, x, x, x, x]\n" + "".join(
    f"x-{name}: &{name} [{', '.join([f'*{before}'] * 10)}]\n" for before, name in ("ab", "bc", "cd")
)


@pytest.fixture(autouse=True)
def _small_limits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(budget, "MAX_VALUES", 2_000)
    monkeypatch.setattr(budget, "MAX_CHARS", 100_000)
    monkeypatch.chdir(tmp_path)


def services(settings: str) -> str:
    """Twenty services with the same settings."""
    return f"x-s: &s {{image: a, {settings}}}\nservices:\n" + "".join(f"  s{n}: *s\n" for n in range(20))


EXPANDING = {
    "nested-aliases": (LAUGHS, VALUES),
    "alias-of-text": (services(f"user: {LONG}"), CHARS),
    "alias-of-key": (services(f"labels: {{? {LONG}: a}}"), CHARS),
    "merge-keys": ("x-a: &a {a: 1, b: 2, c: 3}\nx-b: {<<: [" + "*a," * 600 + "]}", VALUES),
    "before-the-end-is-parsed": ("x-a: [" + "a," * 3_000 + "}", VALUES),
    "variable": (services("user: $LONG"), CHARS),
    "port-range": (services("ports: [1-100]"), VALUES),
    "port-range-in-variable": (services("ports: [$RANGE]"), VALUES),
    "command": (services(f"command: {'a ' * 200}"), VALUES),
    "entrypoint": (services(f"entrypoint: {'a ' * 200}"), VALUES),
    "env-file-variables": (services("env_file: many.env"), VALUES),
    "env-file-comments": (services("env_file: comment.env"), CHARS),
    "env-file-name-alone": (services("env_file: name.env"), CHARS),
    "name-alone": (services("environment: [LONG]"), CHARS),
    "volume": (services("volumes: ['v:/v']") + f"volumes: {{v: {{labels: {{a: {LONG}}}}}}}", CHARS),
    "network": (services("networks: [n]") + f"networks: {{n: {{name: {LONG}}}}}", CHARS),
    "secret": (services("secrets: [s]") + f"secrets: {{s: {{name: {LONG}, external: true}}}}", CHARS),
}


@pytest.mark.parametrize("case", EXPANDING)
def test_expansion_counts_towards_the_limits(case: str) -> None:
    text, limit = EXPANDING[case]
    Path("s.yml").write_text(text)
    Path("many.env").write_text("".join(f"A{n}=1\n" for n in range(200)))
    Path("comment.env").write_text(f"#{LONG}")
    Path("name.env").write_text("LONG")
    with pytest.raises(CliError, match=rf"^s.yml:\d+: .*the stack exceeds the limit of {limit}, "):
        load(("s.yml",), {"LONG": LONG, "RANGE": "1-100"})


def test_the_files_of_a_stack_share_the_limits() -> None:
    Path("s.yml").write_text(services("ports: [1-15]"))
    assert len(load(("s.yml",), {}).config["services"]["s19"]["ports"]) == 15
    with pytest.raises(CliError, match=VALUES):
        load(("s.yml", "s.yml"), {})


def test_nesting_through_aliases_is_limited() -> None:
    text = f"a: &a {'[' * 60}{']' * 60}\nb: {'[' * 60}*a{']' * 60}"
    with pytest.raises(CliError, match="the limit is 100 levels"):
        documents(text.encode(), "s.yml")


@pytest.mark.parametrize("row", ['{"id": 1, "v": "\\ud83d\\ude00"},', "  - {id: 1, v: *a}"], ids=["json", "yaml"])
def test_a_large_file_of_data_is_refused_before_it_is_parsed(row: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.undo()
    monkeypatch.delattr(document, "_Nodes")
    begin = '{"rows": [' if row.startswith("{") else "rows: &a"
    with pytest.raises(CliError, match=r"^s.yml:66668: the stack exceeds the limit of 200000 values"):
        documents("\n".join([begin, *[row] * 70_000]).encode(), "s.yml")


@pytest.mark.parametrize("form", ['{"name": "a", "rows": [%s]}', "[%s]"])
def test_data_within_the_limits_is_refused_before_it_is_parsed(form: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(document, "_Nodes")
    with pytest.raises(CliError, match=r"^s.yml:1: this is not a stack or Compose file"):
        documents((form % ",".join(['{"services": 1}'] * 6000)).encode(), "s.yml")


@pytest.mark.parametrize("key", sorted({*project_schema.FILE.keys, "include", "x-a"} - {"name", "version"}))
def test_each_section_of_a_file_may_be_large(key: str) -> None:
    refuse_large_data(f"name: a\n{key}: {[0] * 11_000}", "s.yml", document.MAX_DEPTH)


def test_a_large_file_may_have_spellings_that_libyaml_refuses() -> None:
    (top,) = documents(f"a: &a.b [serve, :8080]\nb: *a.b\n#{LONG * 30}".encode(), "s.yml")
    assert plain(top)["b"] == ["serve", ":8080"]


def test_the_first_merged_mapping_wins() -> None:
    (merged,) = documents(b"{<<: [{a: 1}, {a: 2, b: 2}], <<: {b: 3, c: 3, d: 3}, d: 4}", "s.yml")
    assert plain(merged) == {"a": 1, "b": 2, "c": 3, "d": 4}


def test_secrets_and_configs_are_limited_together(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(contents, "MAX_CONTENTS_BYTES", 1024 * 1024)
    Path("f").write_bytes(bytes(400_000))
    Path("s.yml").write_text("secrets: {a: {file: f}, b: {file: f}}\nconfigs: {c: {file: f}}")
    loaded = load(("s.yml",), {})
    with pytest.raises(CliError, match=r"^s.yml:2: configs.c.file: .* exceed the limit of 1 MiB"):
        list(contents.read_contents(convert("app", loaded.config, loaded.files), loaded.files))


@pytest.mark.parametrize(
    ("command", "limit"),
    [
        ("create -p 1-1000 -p 1001 busybox", ports.MAX_PORTS),
        ("update --publish-add 1-65535:1-65535 web", MAX_PORTS),
        ("update " + "--publish-rm 1-65535 " * 4 + "web", 196_605),
    ],
)
def test_port_ranges_of_options_are_limited_together(command: str, limit: int) -> None:
    error = CliRunner().invoke(root, ["service", *command.split()]).exception
    assert str(error).endswith(f"flag: at most {limit} ports are allowed")
