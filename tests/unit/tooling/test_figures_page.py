"""How the benchmarks write their tables into the page of figures."""

import sys
from pathlib import Path

import pytest

sys.path.append(str(Path(__file__).resolve().parents[3] / "benchmarks"))

import figures_page
from figures_page import publish_table, with_table

TEXT = "# Figures\n\n<!-- table a -->\n\nfirst\n\n<!-- end -->\n\n<!-- table ab -->\n\nsecond\n\n<!-- end -->\n"


def test_a_table_replaces_only_the_table_of_its_name() -> None:
    assert with_table(TEXT, "a", "new") == TEXT.replace("first", "new")
    assert with_table(TEXT, "ab", "new") == TEXT.replace("second", "new")


def test_a_table_without_a_place_is_added_at_the_end() -> None:
    assert with_table(TEXT, "c", "new") == f"{TEXT}\n<!-- table c -->\n\nnew\n\n<!-- end -->\n"


@pytest.mark.parametrize(("setting", "is_written"), [("", False), ("0", False), ("1", True)])
def test_only_a_run_that_is_asked_to_changes_the_page(
    setting: str,
    is_written: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    page = tmp_path / "figures.md"
    page.write_text(TEXT)
    monkeypatch.setattr(figures_page, "PAGE", page)
    monkeypatch.setattr(sys, "argv", ["/checkout/benchmarks/services.py", "--repeat", "3"])
    monkeypatch.setenv("WRITE_FIGURES", setting)
    publish_table("a", [["What", "pyswarm"], ["Start", "2 s"]], rounds=3, samples=[1, 2, 4])
    printed = capsys.readouterr().err
    assert "[1, 2, 4]" in printed
    assert "medians of 3 rounds: `.venv/bin/python benchmarks/services.py --repeat 3`" in printed
    assert ("| What | pyswarm |\n|---|---|\n| Start | 2 s |" in page.read_text()) == is_written
