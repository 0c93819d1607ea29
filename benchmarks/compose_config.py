"""Measures ``compose config`` beside Docker Compose's, on the same files. Needs no cluster."""

import json
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy")]

from figures_page import publish_table, quantity  # noqa: E402 - the directories above are not packages
from support import conda_forge  # noqa: E402

REPEAT = 9
_SERVICE = """\
  app{number}:
    image: registry.example.org/app{number}:${{TAG:-latest}}
    restart: unless-stopped
    command: serve --port 80
    env_file: .env
    environment:
      DATABASE_URL: postgres://app:${{PASSWORD}}@db/app{number}
    ports: ["{port}:80"]
    volumes: ["data{number}:/data"]
    healthcheck: {{test: [CMD, curl, -f, localhost], interval: 10s}}
"""


def write_project(directory: Path, services: int) -> None:
    """Writes a project with that many ordinary services."""
    lines = ["services:\n", *(_SERVICE.format(number=n, port=8000 + n) for n in range(services))]
    lines += ["volumes:\n", *(f"  data{n}:\n" for n in range(services))]
    (directory / "compose.yaml").write_text("".join(lines))
    (directory / ".env").write_text("TAG=1.0\nPASSWORD=secret\n")


def bench_config(directory: Path) -> dict[str, list[float]]:
    """Times ``config`` of pyswarm and of Docker Compose in turn, and returns the seconds of each round. Exits if
    the two print different models.
    """
    programs = {
        "pyswarm": [str(Path(sys.executable).with_name("pyswarm")), "compose"],
        "compose": [str(conda_forge.program("docker-compose"))],
    }
    took_s: dict[str, list[float]] = {name: [] for name in programs}
    for _ in range(REPEAT):
        models = []
        for name, program in programs.items():
            argv, started = [*program, "-p", "bench", "config", "--format", "json"], time.monotonic()
            done = subprocess.run(
                argv, cwd=directory, env={"HOME": str(directory)}, capture_output=True, check=True
            )
            took_s[name].append(time.monotonic() - started)
            models.append(json.loads(done.stdout))
        if models[0] != models[1]:
            raise SystemExit("the programs print different models")
    return took_s


def main() -> None:
    """Measures a small, a usual and a large project."""
    rows, samples = [["", "pyswarm", "Docker Compose", "Ratio"]], {}
    with tempfile.TemporaryDirectory() as directory:
        for services in (3, 20, 100):
            write_project(Path(directory), services)
            what = f"`config` of {services} services"
            samples[what] = bench_config(Path(directory))
            ours_s, theirs_s = map(statistics.median, samples[what].values())
            rows.append([what, quantity(ours_s, "s"), quantity(theirs_s, "s"), f"{ours_s / theirs_s:.2f}"])
    publish_table("compose-config", rows, rounds=REPEAT, samples=samples)


if __name__ == "__main__":
    main()
