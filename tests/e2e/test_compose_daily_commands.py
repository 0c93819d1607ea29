"""Daily commands have the same exit codes, images and replaced containers as under Docker Compose, while a tag
moves in a registry and files are edited. Each exception names its row in the table of declared differences.
"""

from collections.abc import Iterator

import pytest
from support.daily_commands.comparison import problems
from support.daily_commands.registry import Registry, running_registry
from support.daily_commands.sequences import LONG_SEQUENCES, SEQUENCES
from support.daily_commands.steps import Command
from support.parity_host import ParityHost

from pyswarm.cli.composefile.cluster.differences import DIFFERENCES

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def registry(parity_host: ParityHost, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Registry]:
    with running_registry(parity_host, tmp_path_factory.mktemp("registry")) as running:
        yield running


def test_the_usual_sequences_do_the_same(parity_host: ParityHost, registry: Registry) -> None:
    found = problems(parity_host, registry, SEQUENCES)
    assert not found, "\n".join(found)


@pytest.mark.long
def test_further_sequences_do_the_same(parity_host: ParityHost, registry: Registry) -> None:
    found = problems(parity_host, registry, LONG_SEQUENCES)
    assert not found, "\n".join(found)


def test_each_exception_has_a_row_and_differs() -> None:
    for steps in (SEQUENCES | LONG_SEQUENCES).values():
        for step in steps:
            if isinstance(step, Command) and step.declared is not None:
                row, outcome = step.declared
                assert row in DIFFERENCES
                assert outcome != step.outcome, step
