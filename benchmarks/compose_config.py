"""Measures ``compose config`` beside Docker Compose's, on the same files. Needs no cluster; prints JSON."""

import json
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy")]

from support import conda_forge  # noqa: E402 - the directories above are not packages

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


def bench_config(directory: Path) -> dict[str, float]:
    """Times ``config`` of pyswarm and of Docker Compose in turn, and returns the medians and their ratio. Exits if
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
    ours, theirs = (statistics.median(samples) for samples in took_s.values())
    return {"pyswarm_ms": round(1000 * ours), "compose_ms": round(1000 * theirs), "ratio": round(ours / theirs, 2)}


def main() -> None:
    """Measures a small, a usual and a large project."""
    results = {}
    with tempfile.TemporaryDirectory() as directory:
        for services in (3, 20, 100):
            write_project(Path(directory), services)
            results[f"{services} services"] = bench_config(Path(directory))
    print(json.dumps(results, indent=2))


if __name__ == "__main__":
    main()
