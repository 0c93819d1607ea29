"""What the scripts share that measure several parts on one lab."""

import argparse
import json
import signal
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Protocol, TypeVar

from storebench.figures import log, some_of


class Reported(Protocol):
    """A figure of any benchmark."""

    @property
    def what(self) -> str:
        """Its key in the JSON."""

    def as_json(self) -> dict[str, Any]:
        """Returns its samples and ratios."""


F = TypeVar("F", bound=Reported)


def parser_for(description: str, parts: Iterable[str]) -> argparse.ArgumentParser:
    """Returns a parser whose ``--only`` chooses some of ``parts``."""
    names = tuple(parts)
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--only", type=some_of(names), default=names, help=f"some of {','.join(names)}")
    return parser


@contextmanager
def interruptible() -> Iterator[None]:
    """Makes SIGTERM and SIGHUP act like Ctrl-C, so that the block takes its labs down, and then exits quietly."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    try:
        yield
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)


@contextmanager
def reporting(table: Callable[[Sequence[F]], str]) -> Iterator[tuple[list[F], dict[str, Any]]]:
    """Yields a list for figures and a dictionary for other results, and prints them at the end, also when a later
    part fails."""
    figures: list[F] = []
    results: dict[str, Any] = {}
    try:
        with interruptible():
            yield figures, results
    finally:
        print(json.dumps(results | {figure.what: figure.as_json() for figure in figures}, indent=2))
        log(f"\n{table(figures)}\n")
