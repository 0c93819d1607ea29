"""A figure beside its peer's, as JSON and as a table for people."""

import statistics
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from servicebench.table import aligned
from storebench.figures import median


@dataclass(frozen=True)
class Figure:
    """One measured quantity, with the samples of pyswarm and of the baseline (``peer``) that it is compared with.
    Samples at the same position are from the same round. A quantity without a baseline has no ratio.
    """

    what: str
    ours: Sequence[float]
    peer: str = ""
    theirs: Sequence[float] = ()
    aim: str = ""

    @property
    def ratio(self) -> float:
        """Returns the median of the rounds' ratios, which a machine that changes its speed disturbs least."""
        return round(statistics.median(a / b for a, b in zip(self.ours, self.theirs, strict=True)), 2)

    def as_json(self) -> dict[str, Any]:
        samples = {"pyswarm": self.ours, **({self.peer: self.theirs} if self.peer else {})}
        return {
            **{name: median(found, 2) for name, found in samples.items()},
            **({"ratio": self.ratio} if self.peer else {}),
            **({"aim": self.aim} if self.aim else {}),
            "all": {name: [round(x, 2) for x in found] for name, found in samples.items()},
        }


def rows(figures: Sequence[Figure]) -> list[list[str]]:
    """Returns the heading of a table, and a row for each figure."""
    found = [["", "pyswarm", "Peer", "Ratio"]]
    for figure in figures:
        comparison = ["", ""]
        if figure.peer:
            comparison = [f"{figure.peer}: {median(figure.theirs):.2f}", f"{figure.ratio:.2f}"]
        found.append([figure.what, f"{median(figure.ours):.2f}", *comparison])
    return found


def table(figures: Sequence[Figure]) -> str:
    """Returns a line for each figure, which ends with the figure's aim."""
    aims = ["Aim", *(figure.aim for figure in figures)]
    return aligned([[*row, aim] for row, aim in zip(rows(figures), aims, strict=True)])
