"""Writes a Compose project into the working directory, and loads it."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from pyswarm.cli.composefile.project.load import load_project
from pyswarm.cli.composefile.project.model import Project, ProjectOptions
from pyswarm.cli.shared.errors import CliError


@pytest.fixture(autouse=True, name="shop")
def in_shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Changes into a new directory named ``shop``, which gives a project that name, and returns the directory."""
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    return tmp_path / "shop"


def write(files: Mapping[str, str]) -> None:
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def loaded(files: Mapping[str, str], variables: Mapping[str, str] | None = None, **options: Any) -> Project:
    write(files)
    if "paths" in options:
        options["files"] = options.pop("paths")
    return load_project(ProjectOptions(**options), {"HOME": "/home/me", **(variables or {})})


def refusal(files: Mapping[str, str], variables: Mapping[str, str] | None = None, **options: Any) -> str:
    with pytest.raises(CliError) as caught:
        loaded(files, variables, **options)
    return str(caught.value)


def web(*settings: str) -> str:
    """Returns the text of a Compose file with the service ``web``, whose ``settings`` begin in line 4."""
    return "services:\n  web:\n    image: web\n" + "".join(f"    {line}\n" for line in settings)
