"""Measures ``compose up`` of an unchanged project, on a manager's socket and over SSH. Needs root; prints JSON."""

import json
import statistics
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy")]

from support.cluster import Cluster  # noqa: E402 - the directories above are not packages
from support.laptop import Laptop, ssh_access  # noqa: E402

SERVICES = 20
REPEAT = 9


def write_project(directory: Path) -> Path:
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
        for number in range(SERVICES)
    }
    (directory / "password").write_text("secret")
    file = directory / "compose.yaml"
    secrets = {name: {"file": "password"} for name in services}
    file.write_text(json.dumps({"name": "bench", "services": services, "secrets": secrets}))
    return file


def unchanged_ms(laptop: Laptop, host: str, file: Path) -> int:
    """Deploys the project, and returns the median milliseconds of further runs of ``up``, which change nothing."""
    argv = (str(Path(sys.executable).with_name("pyswarm")), "-H", host, "compose", "-f", str(file), "up")
    laptop.run(*argv, timeout_s=300)
    took_s = []
    for _ in range(REPEAT):
        started = time.monotonic()
        said = laptop.run(*argv).stdout
        took_s.append(time.monotonic() - started)
        if "is up to date" not in said:
            raise SystemExit(f"the project was deployed again:\n{said}")
    return round(1000 * statistics.median(took_s))


def main() -> None:
    """Measures on a lab of its own, with one manager and one worker."""
    with tempfile.TemporaryDirectory() as name, Cluster.on_a_new_lab("bench", 2, 1) as cluster:
        directory, socket = Path(name), cluster.socket("h1")
        laptop, file = Laptop(cluster.lab, directory / "home"), write_project(directory)
        with ssh_access(laptop, "h1", directory / "sshd"):
            hosts = {"socket_ms": f"unix://{socket}", "ssh_ms": f"ssh://root@manager{socket}"}
            results = {way: unchanged_ms(laptop, host, file) for way, host in hosts.items()}
    print(json.dumps({"services": SERVICES, **results}, indent=2))


if __name__ == "__main__":
    main()
