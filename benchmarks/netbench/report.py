"""Turns the samples of a run into figures: ratios of what was measured side by side, and spreads of times."""

import statistics
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from figures_page import publish_table, quantity
from servicebench.table import aligned


def percentile(samples: Sequence[float], percent: int) -> float:
    """Returns the smallest sample that at least ``percent`` of all samples do not exceed."""
    ordered = sorted(samples)
    return ordered[max(-(-len(ordered) * percent // 100), 1) - 1]


@dataclass(frozen=True)
class Ratio:
    """A ratio to report: the samples named ``of`` divided by the samples named ``over``. ``aim`` is its target, a
    minimum unless ``at_most`` is set.
    """

    of: str
    over: str
    aim: float | None = None
    at_most: bool = False

    @property
    def name(self) -> str:
        """The ratio's label, such as ``overlay/host``."""
        return f"{self.of}/{self.over}"


@dataclass(frozen=True)
class Comparison:
    """One quantity that was measured in several variants ("ways"), with the samples of each variant in the order
    of the rounds, and the ratios to report.

    ``limits`` has the highest acceptable median by variant.
    """

    what: str
    unit: str
    samples: dict[str, list[float]]
    ratios: Sequence[Ratio] = ()
    limits: dict[str, float] = field(default_factory=dict)

    def ratio(self, ratio: Ratio) -> float | None:
        """Returns the median over the rounds of the ratio within a round; None when a way was not measured.

        Other work on the machine slows both ways in a round.
        """
        pairs = list(zip(self.samples.get(ratio.of, []), self.samples.get(ratio.over, []), strict=False))
        return statistics.median(of / over for of, over in pairs) if pairs else None

    def as_json(self) -> dict[str, Any]:
        found = {r.name: round(value, 3) for r in self.ratios if (value := self.ratio(r)) is not None}
        medians = self._medians()
        return {
            "unit": self.unit,
            "medians": medians,
            "ratios": found,
            "aims": {
                **{
                    r.name: _verdict(found[r.name], r.aim, r.at_most)
                    for r in self.ratios
                    if r.aim is not None and r.name in found
                },
                **{way: _verdict(medians[way], aim, True) for way, aim in self.limits.items() if way in medians},
            },
            "all": {way: [_short(x) for x in samples] for way, samples in self.samples.items()},
        }

    def _medians(self) -> dict[str, float]:
        return {way: _short(statistics.median(s)) for way, s in self.samples.items() if s}

    def rows(self) -> list[list[str]]:
        """Returns a line for each way, then one for each ratio."""
        lines = [
            [f"{self.what}: {way}", f"{value:g} {self.unit}", _aim(value, self.limits.get(way), True)]
            for way, value in self._medians().items()
        ]
        for ratio in self.ratios:
            value = self.ratio(ratio)
            if value is not None:
                lines.append([f"{self.what}: {ratio.name}", f"{value:.2f}", _aim(value, ratio.aim, ratio.at_most)])
        return lines

    def page_rows(self) -> list[list[str]]:
        """Returns a row of the manual's table for each way, with the way's ratios to the other ways."""
        rows = []
        for way, median in self._medians().items():
            ratios = {ratio.over: self.ratio(ratio) for ratio in self.ratios if ratio.of == way}
            compared = "; ".join(f"{value:.2f} of {over}" for over, value in ratios.items() if value is not None)
            rows.append([self.what, way, quantity(median, self.unit), compared])
        return rows


@dataclass(frozen=True)
class Spread:
    """The durations of a repeated event for each system, reported as p50 and p99. ``aims`` has the highest
    acceptable p99 by system.
    """

    what: str
    samples: dict[str, list[float]]
    aims: dict[str, float] = field(default_factory=dict)

    def as_json(self) -> dict[str, Any]:
        return {
            system: {
                "p50_s": round(percentile(found, 50), 3),
                "p99_s": round(percentile(found, 99), 3),
                "of": len(found),
                **self._aim(system, percentile(found, 99)),
                "all": [round(x, 3) for x in found],
            }
            for system, found in self.samples.items()
            if found
        }

    def _aim(self, system: str, p99_s: float) -> dict[str, Any]:
        return {"aim": _verdict(p99_s, self.aims[system], True)} if system in self.aims else {}

    def rows(self) -> list[list[str]]:
        """Returns a line for each system."""
        return [
            [
                f"{self.what}: {system}",
                f"p50 {percentile(found, 50):.3f} s, p99 {percentile(found, 99):.3f} s of {len(found)}",
                _aim(percentile(found, 99), self.aims.get(system), True),
            ]
            for system, found in self.samples.items()
            if found
        ]

    def page_rows(self) -> list[list[str]]:
        """Returns a row of the manual's table for each system."""
        return [
            [self.what, system, f"{percentile(found, 50):.2f} s (p99: {percentile(found, 99):.2f} s)", ""]
            for system, found in self.samples.items()
            if found
        ]


def publish_figures(
    name: str, figures: Sequence[Comparison | Spread], rows: list[list[str]] | None = None
) -> None:
    """Publishes the figures of one part of a benchmark as the manual's table of that name. Without ``rows``, the
    table has a row for each case of each figure.
    """
    if rows is None:
        rows = [["What", "Case", "Median", "Ratio"], *(row for figure in figures for row in figure.page_rows())]
    if not any(row[-1] for row in rows[1:]):
        rows = [row[:-1] for row in rows]
    rounds = max(len(samples) for figure in figures for samples in figure.samples.values())
    publish_table(name, rows, rounds=rounds, samples={figure.what: figure.samples for figure in figures})


def table(figures: Sequence[Comparison | Spread]) -> str:
    """Returns the figures as a table for people."""
    return aligned([row for figure in figures for row in figure.rows()])


def _verdict(value: float, aim: float, at_most: bool) -> dict[str, Any]:
    return {"at most" if at_most else "at least": aim, "met": _met(value, aim, at_most)}


def _met(value: float, aim: float, at_most: bool) -> bool:
    return value <= aim if at_most else value >= aim


def _aim(value: float, aim: float | None, at_most: bool) -> str:
    if aim is None:
        return ""
    return f"aim {'<=' if at_most else '>='} {aim:g}{'' if _met(value, aim, at_most) else ': missed'}"


def _short(value: float) -> float:
    """Rounds to four significant digits."""
    return float(f"{value:.4g}")
