"""Projects are read as Docker Compose reads them: both give the same model, or both refuse. No daemon is asked."""

import json
import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path
from random import Random
from typing import Any

import pytest
from support import compose_files, conda_forge
from support.compose_files import ENVIRONMENT

from pyswarm.cli.composefile.project.load import load_project
from pyswarm.cli.composefile.project.model import ProjectOptions
from pyswarm.cli.composefile.project.printing import as_json_text
from pyswarm.cli.shared.errors import CliError

Files = Mapping[str, str]
WEB = "services: {web: {image: a}}\n"

PROJECTS: dict[str, Files] = {
    "older-names": {"docker-compose.yml": WEB, "docker-compose.override.yml": "services: {web: {tty: true}}\n"},
    "name-and-version": {"compose.yaml": "version: '2.1'\nname: ${SET}_app\n" + WEB},
    "settings-in-dotenv": {
        ".env": "COMPOSE_FILE=a.yml:b.yml\nCOMPOSE_PROFILES=one\nCOMPOSE_PROJECT_NAME=other\n",
        "a.yml": WEB,
        "b.yml": "services: {one: {image: a, profiles: [one]}, two: {image: a, profiles: [two]}}\n",
    },
    "documents": {"compose.yaml": WEB + "---\nservices: {web: {image: b}, db: {image: c}}\n"},
    "include": {
        "compose.yaml": "include: [db/compose.yaml, {path: [c/a.yml, c/b.yml], env_file: c/v.env}]\n" + WEB,
        ".env": "OUTER=outer\n",
        "db/compose.yaml": "services: {db: {image: $OUTER-$INNER, volumes: [./data:/data], build: .}}\n",
        "db/.env": "OUTER=loses\nINNER=inner\n",
        "c/a.yml": "services: {cache: {image: $V, secrets: [s]}}\nsecrets: {s: {file: s.txt}}\n",
        "c/b.yml": "services: {cache: {ports: [80]}}\n",
        "c/v.env": "V=v\n",
    },
    "implied-dependencies": {
        "compose.yaml": "services:\n  a: {image: a}\n"
        "  b: {image: b, network_mode: 'service:a', volumes_from: ['a:ro']}\n"
    },
    "repeats": {"compose.yaml": "services: {web: {image: a, environment: [A=1, A=2], ports: [80, 80]}}\n"},
    "anchors": {
        "compose.yaml": "x-a: &a.1 {image: a, environment: &e {A: $SET}}\n"
        "services: {web: {!!merge <<: *a.1, command: [serve, :80], environment: {<<: [*e], B: 1}}}\n"
    },
    "windows": {
        "compose.yaml": "\ufeffservices:\r\n  web:\r\n    image: $A\r\n    env_file: .env\r\n",
        ".env": "\ufeffA=a\r\nB='é' # c\r\nSET\r\n",
    },
}  # fmt: skip


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "My.App").mkdir()
    monkeypatch.chdir(tmp_path / "My.App")


def write(files: Files) -> None:
    for name, text in files.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_bytes(text.encode())


def theirs() -> Any:
    """Compose's model of the project in this directory, or its complaint."""
    argv = [str(conda_forge.program("docker-compose")), "config", "--format", "json"]
    done = subprocess.run(argv, env=ENVIRONMENT, capture_output=True, text=True, timeout=60, check=False)
    return json.loads(done.stdout) if done.returncode == 0 else done.stderr[-500:]


def ours() -> Any:
    try:
        return json.loads(as_json_text(load_project(ProjectOptions(), ENVIRONMENT)))
    except CliError as exc:
        return str(exc)


def assert_same(files: Files) -> None:
    write(files)
    expected, found = theirs(), ours()
    assert isinstance(expected, dict), expected
    assert isinstance(found, dict), found
    for name, service in expected["services"].items():
        assert found["services"].get(name) == service, name
    assert found == expected


@pytest.mark.parametrize("name", PROJECTS)
def test_projects_are_read_as_compose_reads_them(name: str) -> None:
    assert_same(PROJECTS[name])


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in (1, 2, 3))])
def test_generated_projects_are_read_and_merged_as_compose_does_it(seed: int) -> None:
    assert_same(compose_files.project(Random(seed), services=60))


def _with_template(random: Random, _name: str) -> tuple[dict[str, Any], Files]:
    return {"labels": {"l": compose_files.template(random)}}, {}


def _with_command(random: Random, _name: str) -> tuple[dict[str, Any], Files]:
    return {"command": compose_files.command(random)}, {}


def _with_env_file(random: Random, name: str) -> tuple[dict[str, Any], Files]:
    return {"env_file": f"{name}.env"}, {f"{name}.env": compose_files.env_file(random, name)}


def _compose_file(services: Mapping[str, Any]) -> Files:
    return {
        "compose.yaml": json.dumps({"services": {name: {"image": "i", **keys} for name, keys in services.items()}})
    }


@pytest.mark.long
@pytest.mark.parametrize("generate", [_with_template, _with_command, _with_env_file])
def test_generated_text_has_the_meaning_that_compose_gives_it(
    generate: Callable[[Random, str], tuple[dict[str, Any], Files]],
) -> None:
    """Compose reads all that pyswarm accepts in one run. Each refusal takes a run, so only a few are tried."""
    random = Random(0)
    accepted: dict[str, Any] = {}
    refused: list[dict[str, Any]] = []
    for name in (f"s{number}" for number in range(300)):
        keys, files = generate(random, name)
        write({**files, **_compose_file({name: keys})})
        if isinstance(ours(), dict):
            accepted[name] = keys
        else:
            refused.append(keys)
    assert len(accepted) > 60
    assert_same(_compose_file(accepted))
    for keys in refused[:10]:
        write(_compose_file({"s": keys}))
        assert isinstance(theirs(), str), keys
