"""A short round of injected faults on a manager and two workers. ``tests/endurance`` has three managers."""

from collections.abc import Iterator

import pytest
from endurance import settings
from endurance.project import Books
from endurance.round import run_round
from injection.injector import injected_hosts
from support.env import require_binary

pytestmark = pytest.mark.e2e


@pytest.fixture
def project() -> Iterator[Books]:
    require_binary("restic", "btrfs", "rsync")
    with injected_hosts("inj", hosts=3, managers=1, disks=True) as swarm:
        swarm.create()
        swarm.wait_etcd()
        project = Books(swarm)
        project.deploy()
        yield project


@pytest.mark.timeout(1500 + settings.seconds(0))
def test_the_swarm_converges_after_two_minutes_of_faults(project: Books) -> None:
    seed = settings.seed(2)
    with project.phase(seed):
        run_round(project, seed, settings.seconds(120))
