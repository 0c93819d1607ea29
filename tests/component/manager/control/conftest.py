"""The clusters of real managers with which the tests of Control start."""

from collections.abc import AsyncIterator

import pytest
from support.managers import TestCluster, running_cluster


@pytest.fixture
async def cluster() -> AsyncIterator[TestCluster]:
    """A swarm with one manager."""
    async with running_cluster() as running:
        yield running


@pytest.fixture
async def three() -> AsyncIterator[TestCluster]:
    """A swarm with three managers."""
    async with running_cluster(managers=3) as running:
        yield running
