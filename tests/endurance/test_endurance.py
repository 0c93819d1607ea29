"""One swarm of three managers runs one project through a calm phase, injected faults, chaos and chores.

The tests run in turn, without xdist. docs/contributing/injection.md says how to run one phase.
"""

import random
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from endurance import settings
from endurance.activities import DOMAIN
from endurance.calm import check_growth, check_status
from endurance.chaos import run_chaos, small_disk
from endurance.chores import ENGINES, Chore, check_chore, year
from endurance.growth import SAVED_LOGS_S
from endurance.project import Books
from endurance.round import run_round
from endurance.silences import inject_silences
from endurance.upkeep import Upkeep
from endurance.verdicts import observed
from injection.injector import injected_hosts
from support.env import require_binary
from support.https import HttpsClient, acme_ca
from support.volume_commands import pyswarm

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(3600 + settings.seconds(0))]

SEED = settings.seed(random.randrange(1_000_000))


@pytest.fixture(scope="module")
def project(hosts_tmpdir: Path) -> Iterator[Books]:
    """The project on a swarm with the settings of ``swarm create``, and with another engine on each host."""
    require_binary("btrfs", "etcdctl", "haproxy", "pebble", "restic", "rsync")
    print(f"ENDURANCE_SEED={SEED}")
    stock = "h2" if SEED % 2 else "h1,h3"
    options = (f"--engine={','.join(ENGINES.values())}", "--containerd-store=h3", f"--stock={stock}")
    with ExitStack() as stack:
        environment = stack.enter_context(pytest.MonkeyPatch.context())
        environment.setenv("TMPDIR", str(hosts_tmpdir))
        for name in ("GOMAXPROCS", "GOGC"):  # A server has neither.
            environment.delenv(name)
        swarm = stack.enter_context(injected_hosts("endure", 3, 3, *options, disks=True))
        stack.enter_context(small_disk(swarm.lab))
        swarm.create()
        swarm.wait_etcd()
        # With the defaults, the Raft log would never be compacted, and no volume or saved log would expire.
        limits = ("--snapshot-interval=500", "--volume-trash=1m", f"--saved-logs={SAVED_LOGS_S}s")
        pyswarm(swarm, "swarm", "update", *limits)
        ca = stack.enter_context(acme_ca(swarm, hosts_tmpdir / "ca", DOMAIN))
        project = Books(swarm, "compose.endurance.yaml", https=HttpsClient(swarm.lab, DOMAIN, ca.root_pem))
        project.deploy()
        yield project


@pytest.fixture(scope="module")
def hosts_tmpdir() -> Iterator[Path]:
    """The ``TMPDIR`` of all hosts. The path of pytest's directory is too long for sockets."""
    with tempfile.TemporaryDirectory() as directory:
        yield Path(directory)


@pytest.fixture(scope="module")
def upkeep(project: Books) -> Upkeep:
    """The project after its task ``crasher`` has begun to crash."""
    upkeep = Upkeep(project.cluster)
    upkeep.begin_crashes()
    return upkeep


def test_growth_is_bounded_in_a_calm_swarm(project: Books, hosts_tmpdir: Path, tmp_path: Path) -> None:
    # This is the first phase, because each restart of a process would hide its leaks.
    with project.phase(SEED):
        check_growth(project, settings.seconds(540), hosts_tmpdir, tmp_path)


def test_status_has_no_error_while_services_wait(project: Books) -> None:
    with project.phase(SEED):
        check_status(project)


def test_injected_silences_reach_the_verdict(project: Books) -> None:
    with project.phase(SEED), observed(project):
        inject_silences(project.cluster)


def test_injected_faults_end_no_daemon(project: Books) -> None:
    with project.phase(SEED):
        run_round(project, SEED, settings.seconds(240))


def test_chaos_loses_no_acknowledged_write(project: Books) -> None:
    with project.phase(SEED):
        run_chaos(project, SEED, settings.seconds(90))


@pytest.mark.parametrize(("chore", "host"), year(SEED))
def test_chores_need_no_repair(project: Books, upkeep: Upkeep, chore: Chore, host: str) -> None:
    with project.phase(SEED):
        check_chore(upkeep, chore, host)


def test_jobs_and_networks_work_after_the_chores(project: Books, upkeep: Upkeep) -> None:
    with project.phase(SEED):
        upkeep.run_job()
        pyswarm(project.cluster, "network", "check")
