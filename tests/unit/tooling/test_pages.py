"""Pages match the program: links, files, commands, stack files and metrics that they name exist."""

import re
import shlex
from functools import cache
from pathlib import Path

import pytest
from support.pages import PAGES, ROOT, anchors, blocks, commands, documented_metrics, metrics, parse_command
from support.repository import git
from support.translated import translated

from pyswarm.cli.composefile.convert import references
from pyswarm.cli.composefile.stack.load import load
from pyswarm.cli.composefile.stack.support import check_supported
from pyswarm.daemon.options import options_of
from pyswarm.gateway.app import ROUTES

_LINK = re.compile(r"\]\(([^):\s]+)\)")
_FOLDERS = "agent|benchmarks|cli|common|daemon|deploy|docs|gateway|manager|overlay|proto|tests|vagrant"
_PATH = re.compile(rf"`((?:{_FOLDERS})/[\w./-]*)`")
#: Pages name tests by a part of their names, with an ellipsis for the rest, and their files as below `tests/`.
_TEST = re.compile(r"`(?:…(\w+)|(\w+)…)`")
_TEST_FILE = re.compile(r"\b(?:unit|component|integration|e2e|sim)/(?:\w+/)*test_\w+\.py")

pages = pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))


@cache
def names_of_tests() -> str:
    """Returns the lines in which tests are defined."""
    return git("grep", "-hE", "^(async )?def test_", "--", "tests")


@pages
def test_links_in_the_documentation_have_existing_targets(page: Path) -> None:
    for link in _LINK.findall(page.read_text()):
        path, _, anchor = link.partition("#")
        target = (page.parent / path).resolve() if path else page
        assert target.exists(), link
        assert not anchor or anchor in anchors(target), link


@pages
def test_files_named_in_the_documentation_exist(page: Path) -> None:
    missing = [path for path in _PATH.findall(page.read_text()) if not (ROOT / path).exists()]
    assert not missing


@pages
def test_tests_named_in_the_documentation_exist(page: Path) -> None:
    text = page.read_text()
    assert not [name for name in _TEST_FILE.findall(text) if not (ROOT / "tests" / name).exists()]
    assert not [start or end for end, start in _TEST.findall(text) if (start or end) not in names_of_tests()]


@pages
def test_commands_in_the_documentation_are_valid(page: Path) -> None:
    for argv in commands(page.read_text()):
        parse_command(argv)


@pytest.mark.parametrize("part", ["start", "guides", "concepts", "reference"])
def test_commands_that_are_shown_with_their_output_are_valid(part: str) -> None:
    sessions = [
        text for page in (ROOT / "docs" / part).glob("*.md") for text in blocks(page.read_text(), "console")
    ]
    lines = re.findall(r"^\$ pyswarm (.+)$", "".join(sessions), re.MULTILINE)
    assert lines
    for line in lines:
        parse_command(shlex.split(line))


@pages
def test_stack_files_in_the_documentation_are_valid(page: Path, tmp_path: Path) -> None:
    for number, text in enumerate(blocks(page.read_text(), "yaml")):
        if text.startswith("services:"):
            file = tmp_path / f"{number}.yml"
            file.write_text(text)
            loaded = load((str(file),), {})
            references.check(loaded.files)
            for each in loaded.files:
                check_supported(each)
            assert not loaded.warnings


@pages
def test_compose_files_in_the_documentation_are_valid(
    page: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    for text in blocks(page.read_text(), "yaml"):
        if text.startswith("# compose.yaml"):
            for name in re.findall(r"file: \./([\w.]+)", text):
                (tmp_path / name).write_text("content")
            assert translated(text).stack.services


def test_the_contents_list_every_page_of_the_manual() -> None:
    docs = ROOT / "docs"
    parts = ("start", "guides", "concepts", "runbooks", "reference")
    written = {str(page.relative_to(docs)) for part in parts for page in (docs / part).glob("*.md")}
    assert not written - set(_LINK.findall((docs / "README.md").read_text()))


def test_the_configuration_file_in_the_documentation_is_valid(tmp_path: Path) -> None:
    (text,) = blocks((ROOT / "docs/reference/configuration.md").read_text(), "toml")
    file = tmp_path / "pyswarmd.toml"
    file.write_text(text)
    assert options_of(["--config", str(file)]).mtu == 1400


def test_metrics_named_in_the_documentation_exist() -> None:
    named = documented_metrics()
    assert len(named) > 10
    assert {name.removesuffix("_total") for name in named} <= metrics()


def test_the_api_page_lists_every_endpoint_of_pyswarm_with_its_role() -> None:
    text = (ROOT / "docs/design/endpoints.md").read_text()
    rows = re.findall(r"^\| `(\w+ /pyswarm/.+?)` \|.*\| (\w+) \|$", text, re.MULTILINE)
    routes = [route for part in ROUTES for route in part.ROUTES if route.path.startswith("/pyswarm/")]
    assert dict(rows) == {f"{route.method} {route.path}".replace(":.+", ""): route.role for route in routes}
