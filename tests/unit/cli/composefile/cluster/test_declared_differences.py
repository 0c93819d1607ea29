"""The table of declared differences and the code that reports its rows agree."""

import re

from support.pages import ROOT

from pyswarm.cli.composefile.cluster.differences import DIFFERENCES


def test_each_row_is_reported_and_each_report_has_a_row() -> None:
    reported = set()
    for path in (ROOT / "cli").rglob("*.py"):
        for choice in re.findall(r"(?:\.declare\(|DIFFERENCES\[)\s*([^,\]]+)", path.read_text()):
            reported.update(re.findall(r'"([a-z0-9-]+)"', choice))
    assert reported == {row for row, difference in DIFFERENCES.items() if difference.affects is None}
