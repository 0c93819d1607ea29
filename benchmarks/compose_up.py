"""Measures ``compose up`` of an unchanged project beside Docker Compose's, on the server and over SSH. Needs root.

Each release has a lab of one host, and is run by its own client. Docker Compose has the same project on a further
host. The commands take turns, so that a machine that changes its speed affects them all alike.
"""

import argparse
import json
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy"), str(ROOT / "benchmarks")]

from figures_page import RELEASE, publish_table  # noqa: E402 - the directories above are not packages
from storebench.releases import THIS_CHECKOUT, daemons_of  # noqa: E402
from support import conda_forge  # noqa: E402
from support.cluster import Cluster  # noqa: E402
from support.lab import Lab  # noqa: E402
from support.laptop import Laptop, ssh_access  # noqa: E402
from upgrade.releases import PREVIOUS  # noqa: E402

PEER = "Docker Compose"
#: A round's figure is the median of so many runs.
RUNS_PER_ROUND = 3
_DEPLOYMENT_TIMEOUT_S = 300.0


class Up(NamedTuple):
    """A command that deploys the project, and a text that it prints ``count`` times if nothing has changed."""

    laptop: Laptop
    argv: tuple[str, ...]
    unchanged_text: str
    count: int = 1

    def unchanged_ms(self) -> float:
        """Runs the command, and returns its time. Exits if it has changed the project."""
        began_s = time.monotonic()
        done = self.laptop.run(*self.argv)
        took_s, output = time.monotonic() - began_s, done.stdout + done.stderr
        if output.count(self.unchanged_text) != self.count:
            raise SystemExit(f"the project was deployed again:\n{output}")
        return round(1000 * took_s)


def write_project(directory: Path, service_count: int) -> Path:
    """Writes a project whose services have a secret and a published port each, and returns its file."""
    services = {
        f"app{number}": {
            "image": "busybox",
            "pull_policy": "never",
            "command": "httpd -f",
            "init": True,
            "ports": [f"{8000 + number}:80"],
            "secrets": [f"app{number}"],
        }
        for number in range(service_count)
    }
    (directory / "password").write_text("secret")
    file = directory / "compose.yaml"
    secrets = {name: {"file": "password"} for name in services}
    file.write_text(json.dumps({"name": "bench", "services": services, "secrets": secrets}))
    return file


def start_swarm(cleanup: ExitStack, version: str, file: Path) -> dict[str, Up]:
    """Starts a swarm of a release, and returns its commands by their names in the table."""
    if version == THIS_CHECKOUT:
        prefix, label, client = "bup", f"pyswarm {RELEASE}", str(Path(sys.executable).with_name("pyswarm"))
    else:
        prefix, label, client = "bupo", f"pyswarm {version}", PREVIOUS.program("pyswarm")
    with daemons_of(version):
        cluster = cleanup.enter_context(Cluster.on_a_new_lab(prefix, hosts=1, managers=1))
    laptop, socket = Laptop(cluster.lab, file.with_name(prefix)), cluster.socket("h1")
    cleanup.enter_context(ssh_access(laptop, "h1", laptop.home / "sshd"))
    hosts = {label: f"unix://{socket}", f"{label} over SSH": f"ssh://root@manager{socket}"}
    return {
        name: Up(laptop, (client, "-H", host, "compose", "-f", str(file), "up"), "is up to date")
        for name, host in hosts.items()
    }


def start_peer(cleanup: ExitStack, file: Path, service_count: int) -> Up:
    """Starts a host without a swarm, and returns Docker Compose's command for its engine."""
    lab = cleanup.enter_context(Lab("bupd"))
    lab.down()
    lab.up(1, engines_only=True)
    compose = ("env", f"DOCKER_HOST=unix://{lab.engine('h1')}", str(conda_forge.program("docker-compose")))
    laptop = Laptop(lab, file.with_name("peer"))
    return Up(laptop, (*compose, "-f", str(file), "up", "-d"), "Running", service_count)


def measure(commands: dict[str, Up], rounds: int) -> dict[str, list[float]]:
    """Deploys the project with each command, and returns the command's milliseconds in each round."""
    for up in commands.values():
        up.laptop.run(*up.argv, timeout_s=_DEPLOYMENT_TIMEOUT_S)
    samples: dict[str, list[float]] = {name: [] for name in commands}
    for _ in range(rounds):
        for name, up in commands.items():
            samples[name].append(statistics.median(up.unchanged_ms() for _ in range(RUNS_PER_ROUND)))
    return samples


def main() -> None:
    """Measures on labs of its own, and publishes the table."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--services", type=int, default=20, help="of the project [20]")
    parser.add_argument("--repeat", type=int, default=3, help="rounds [3]")
    parser.add_argument("--beside", choices=[PREVIOUS.version], help="measure the previous release too")
    args = parser.parse_args()
    if min(args.services, args.repeat) < 1:
        parser.error("the services and the rounds must be at least 1")
    with tempfile.TemporaryDirectory() as directory, ExitStack() as cleanup:
        file = write_project(Path(directory), args.services)
        commands = {PEER: start_peer(cleanup, file, args.services)}
        for version in filter(None, (THIS_CHECKOUT, args.beside)):
            commands |= start_swarm(cleanup, version, file)
        samples = measure(commands, args.repeat)
    medians_ms = {name: statistics.median(took_ms) for name, took_ms in samples.items()}
    rows = [[f"`up` of {args.services} unchanged services", "Time", f"Ratio to {PEER}"]]
    rows += [[name, f"{ms:.0f} ms", f"{ms / medians_ms[PEER]:.2f}"] for name, ms in medians_ms.items()]
    publish_table("compose-up", rows, rounds=args.repeat, samples=samples)


if __name__ == "__main__":
    main()
