"""Collects the samples of the compared systems, and shows them side by side."""

import statistics
from collections.abc import Sequence
from typing import Self

from figures_page import RELEASE, quantity
from storebench.figures import log

_TITLES = {
    "pyswarm": f"pyswarm {RELEASE}",
    "swarm": "Docker Swarm",
    "engines": "Engines alone",
    "pull": "`docker pull`",
    "push and pull": "`docker push` and `pull`",
}


class SampleTable:
    """The samples of one table, which has a row for each measured quantity and a column for each system."""

    def __init__(self) -> None:
        #: The value of each round, by row and by system.
        self.samples: dict[str, dict[str, list[float]]] = {}
        #: The unit of each row that shows medians. The other rows show sums.
        self._units: dict[str, str] = {}

    def add(self, what: str, system: str, value: float, unit: str = "") -> None:
        """Records one round's value for a row that shows the median and the range of the rounds."""
        self._units[what] = unit
        self._record(what, system, value)

    def count(self, what: str, system: str, events: int) -> None:
        """Records one round's events for a row that shows their sum, because a median would hide rare failures."""
        self._record(f"{what}, in all rounds together", system, events)

    def extend(self, other: Self) -> None:
        """Appends the rows of another table."""
        self.samples |= other.samples
        self._units |= other._units

    @property
    def rounds(self) -> int:
        """The number of rounds that were measured."""
        return max(len(values) for row in self.samples.values() for values in row.values())

    def median(self, what: str, system: str) -> float:
        """Returns the median of a system's rounds in a row."""
        return statistics.median(self.samples[what][system])

    def rows(self) -> list[list[str]]:
        """Returns the heading and the rows, which end with the ratios of this checkout's median to the others."""
        peers = sorted({system for row in self.samples.values() for system in row} - {"pyswarm"})
        titles = {system: _TITLES.get(system, f"pyswarm {system}") for system in ("pyswarm", *peers)}
        compared = peers if self._units else []
        rows = [["", *titles.values(), *(f"Ratio to {titles[peer]}" for peer in compared)]]
        for what in self.samples:
            cells = [self._cell(what, system) for system in titles]
            rows.append([what, *cells, *(self._ratio(what, peer) for peer in compared)])
        return rows

    def _record(self, what: str, system: str, value: float) -> None:
        self.samples.setdefault(what, {}).setdefault(system, []).append(round(value, 3))
        log(f"{what}, {system}: {value:.2f}")

    def _cell(self, what: str, system: str) -> str:
        values = self.samples[what].get(system)
        if not values:
            return ""
        if what not in self._units:
            return quantity(sum(values))
        median = quantity(statistics.median(values), self._units[what])
        return f"{median} ({quantity(min(values))} to {quantity(max(values))})" if len(values) > 1 else median

    def _ratio(self, what: str, peer: str) -> str:
        medians = {system: statistics.median(values) for system, values in self.samples[what].items()}
        if what in self._units and "pyswarm" in medians and medians.get(peer):
            return f"{medians['pyswarm'] / medians[peer]:.2f}"
        return ""


def aligned(lines: Sequence[Sequence[str]]) -> str:
    """Returns the rows as a text table, with the first column aligned left and all others right."""
    widths = [max(len(cell) for cell in column) for column in zip(*lines, strict=True)]
    rows = (
        [
            cell.ljust(width) if not at else cell.rjust(width)
            for at, (cell, width) in enumerate(zip(line, widths, strict=True))
        ]
        for line in lines
    )
    return "\n".join("  ".join(row).rstrip() for row in rows)
