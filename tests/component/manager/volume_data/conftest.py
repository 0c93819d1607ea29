"""The simulated swarm that most files here use. A file that needs another ``world`` has its own."""

from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from support.simulated.world import World, simulated_swarm


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, mock.Mock()) as made:
        yield made
