"""How the benchmarks write their tables into the page of figures."""

import re
import sys
from pathlib import Path

import pytest

sys.path.append(str(Path(__file__).resolve().parents[3] / "benchmarks"))

import figures_page
from figures_page import publish_table, with_table
from netbench.report import Comparison, Ratio
from servicebench.chart import bar_chart, charted_cells
from servicebench.table import SampleTable
from support.pages import ROOT, section

TEXT = "# Figures\n\n<!-- table a -->\n\nfirst\n\n<!-- end -->\n\n<!-- table ab -->\n\nsecond\n\n<!-- end -->\n"


def test_a_table_replaces_only_the_table_of_its_name() -> None:
    assert with_table(TEXT, "a", "new") == TEXT.replace("first", "new")
    assert with_table(TEXT, "ab", "new") == TEXT.replace("second", "new")


def test_a_table_without_a_place_stays_off_the_page() -> None:
    assert with_table(TEXT, "c", "new") == TEXT


def test_the_page_has_no_empty_place() -> None:
    assert re.findall(r"<!-- table (\S+) -->\s*<!-- end -->", figures_page.PAGE.read_text()) == []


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


def test_one_failed_request_is_not_hidden_by_a_median() -> None:
    measured = SampleTable()
    for failed in (0, 1, 0):
        measured.count("Failed", "pyswarm", failed)
    assert measured.rows()[1] == ["Failed, in all rounds together", "1"]


def test_the_chart_shows_the_medians_that_the_page_has(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    page = tmp_path / "figures.md"
    page.write_text(TEXT.replace("table a ", "table services-idle "))
    monkeypatch.setattr(figures_page, "PAGE", page)
    monkeypatch.setenv("WRITE_FIGURES", "1")
    measured = SampleTable()
    for used_mib in (900.0, 1200.0, 5000.0):
        measured.add("Memory", "swarm", 600.0, "MiB")
        measured.add("Memory", "pyswarm", used_mib, "MiB")
    publish_table("services-idle", measured.rows(), rounds=measured.rounds, samples=measured.samples)
    assert "| Memory | 1,200 MiB (900 to 5,000) | 600 MiB (600 to 600) | 2.00 |" in page.read_text()
    ours_px, theirs_px = re.findall(r'<rect x=.* width="(\d+)"', bar_chart(charted_cells(page.read_text())))
    assert int(ours_px) == 2 * int(theirs_px)


def test_a_ratio_stands_in_the_row_of_its_way() -> None:
    figure = Comparison("throughput", "Gbit/s", {"overlay": [6.0], "host": [10.0]}, [Ratio("overlay", "host")])
    assert figure.page_rows() == [
        ["throughput", "overlay", "6.0 Gbit/s", "0.60 of host"],
        ["throughput", "host", "10.0 Gbit/s", ""],
    ]


def test_the_readme_repeats_the_rows_of_the_chart() -> None:
    repeated = re.findall(
        r"^\| (.+) \| (\d.*) \| (\d.*) \|$", section(ROOT / "README.md", "## Figures"), re.MULTILINE
    )
    charted = charted_cells(figures_page.PAGE.read_text())
    assert set(repeated) == {
        (title, next(iter(cells.values())), cells["Docker Swarm"]) for title, cells in charted.items()
    }
