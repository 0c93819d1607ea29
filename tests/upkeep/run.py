"""``make test-upkeep``: a year's upkeep of three servers, under a project that must recover by itself each time.

Each seed has a lab of its own, and the seeds run side by side. With an odd seed, the host with engine 26 has
Docker's default settings and the other two have live-restore. With an even seed it is the other way round.
"""

import argparse
import multiprocessing
import os
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy")]

import pytest  # noqa: E402
from support.cluster import Cluster  # noqa: E402
from support.daemon_warnings import MOST_LINES, warnings_in  # noqa: E402
from support.env import require_binary, require_root  # noqa: E402
from support.lab import Lab  # noqa: E402
from upgrade.releases import PREVIOUS  # noqa: E402
from upkeep.chores import ENGINES, Chore, year  # noqa: E402
from upkeep.project import WEB, UpkeptProject  # noqa: E402


def main() -> int:
    names = sorted({chore.__name__ for chore, _ in year(0)})
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seeds", nargs="*", type=int, default=[1, 2, 3], metavar="SEED", help="[1 2 3]")
    parser.add_argument("--only", action="append", choices=names, help="do only this chore; can be repeated")
    parser.add_argument("--release", choices=[PREVIOUS.version], help="test the previous release instead")
    options = parser.parse_args()
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "restic")
    if options.release:
        PREVIOUS.install()
        os.environ["PYSWARM_LAB_VENV"] = str(PREVIOUS.directory / ".venv")
    runs = {
        seed: multiprocessing.Process(target=run_seed, args=(seed, f"year{index}", options.only or names))
        for index, seed in enumerate(options.seeds)
    }
    for process in runs.values():
        process.start()
    # Ctrl-C reaches the seeds' processes too, and this process waits until they have removed their labs.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    for process in runs.values():
        process.join()
    for seed, process in runs.items():
        print(f"seed {seed}: {'FAILED' if process.exitcode else 'passed'}")
    return int(any(process.exitcode for process in runs.values()))


def run_seed(seed: int, lab_name: str, chore_names: list[str]) -> None:
    """Makes a swarm with the settings of ``swarm create``, deploys the project, and does the seed's chores."""
    stock = "h2" if seed % 2 else "h1,h3"
    with Lab(lab_name) as lab:
        lab.down()
        lab.up(len(ENGINES), f"--engine={','.join(ENGINES.values())}", "--containerd-store=h3", f"--stock={stock}")
        cluster = Cluster(lab, hosts=len(ENGINES), managers=len(ENGINES))
        cluster.create()
        cluster.wait_etcd()
        project = UpkeptProject(cluster)
        with explaining(lab, f"seed {seed}: compose up"):
            project.deploy()
        for chore, host in year(seed):
            if chore.__name__ in chore_names:
                title = f"seed {seed}: {chore.__name__} {host}".rstrip()
                with explaining(lab, title):
                    print(f"{title}: {check_chore(project, chore, host)}", flush=True)
        with explaining(lab, f"seed {seed}: the last checks"):
            project.run_job()
            lab.sh("h1", "pyswarm", "network", "check")


def check_chore(project: UpkeptProject, chore: Chore, host: str) -> str:
    """Does a chore under requests, and returns a line with its figures. Fails if the project does not recover, or
    was disturbed more than the chore allows.
    """
    servers = {name: project.process_of(WEB, name) for name in ENGINES}
    began_s = time.monotonic()
    with project.clients.running():
        outage = chore(project, host)
        project.wait_recovered()
    visits = project.clients.since(began_s)
    failed = [visit for visit in visits if visit.page not in ENGINES]
    figures = f"{time.monotonic() - began_s:.0f} s, {len(failed)} of {len(visits)} requests failed"
    if failed:
        assert outage, f"{figures}, from {failed[0]} to {failed[-1]}"
        lasted_s = failed[-1].began_s - outage.began_s
        figures += f", the last after {lasted_s:.1f} s (limit {outage.limit_s:.1f} s)"
        assert lasted_s <= outage.limit_s, f"{figures}: {failed[-1]}"
    for name, pid in servers.items():
        may_restart = outage and outage.restarted_host == name
        assert may_restart or project.process_of(WEB, name) == pid, f"the web server on {name} was restarted"
    return figures


@contextmanager
def explaining(lab: Lab, title: str) -> Iterator[None]:
    """Prints the swarm's status, the project's tasks and the daemons' last warnings if the block fails."""
    began_s = time.time()
    try:
        yield
    except (Exception, pytest.fail.Exception) as exc:
        shown = lab.sh("h1", "sh", "-c", "pyswarm status; pyswarm stack ps --no-trunc upkeep", check=False).stdout
        warnings = sorted(warnings_in(lab.datadir, began_s))[-MOST_LINES:]
        print(f"{title}: FAILED: {exc}", shown, *warnings, sep="\n", flush=True)
        raise


if __name__ == "__main__":
    sys.exit(main())
