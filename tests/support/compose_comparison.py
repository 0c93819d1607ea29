"""Runs one shell script with Docker Compose on an engine and with pyswarm on a swarm, and compares each step.

In a script, ``compose`` is the tool under test. What runs is read from the engines, not from the tools.
"""

import shlex
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from lab import api

from support import conda_forge
from support.deadline import Deadline
from support.lab import Lab

_START_TIMEOUT_S = 30.0
_POLL_S = 0.3


@dataclass(frozen=True)
class Result:
    """The outcome of a script's step: its exit code, its output, and the services that run afterwards."""

    code: int
    output: str
    #: The service of each running container, sorted and separated by spaces.
    running: str


@dataclass(frozen=True)
class Step:
    """A shell command of a script, with its expected result and any difference that pyswarm is allowed."""

    command: str
    #: The exit code with Docker Compose, so that a step cannot pass by failing with both tools.
    code: int = 0
    #: What Docker Compose prints, without line breaks. None for progress, which each tool words in its own way.
    output: str | None = None
    #: The first cell of the manual's row that allows a difference, and the fields of ``Result`` that differ.
    row: str = ""
    pyswarm: Mapping[str, Any] | None = None


@dataclass(frozen=True)
class Script:
    """The files of a project, and what is done with it."""

    files: Mapping[str, str]
    steps: Sequence[Step]


@dataclass(frozen=True)
class Tool:
    """Docker Compose or pyswarm, with its own copy of a project."""

    lab: Lab
    command: str
    #: The hosts that run containers. Commands are typed on the first.
    hosts: Sequence[str]
    #: The labels of a container that name its project and its service.
    project_label: str
    service_label: str
    directory: Path

    def write(self, files: Mapping[str, str]) -> None:
        for name, content in files.items():
            (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / name).write_text(content)

    def run(self, step: Step) -> tuple[Result, str]:
        """Returns the step's result, and its standard error."""
        prelude = f'set -o pipefail; cd {shlex.quote(str(self.directory))}; compose() {{ {self.command} "$@"; }}'
        done = self.lab.sh(self.hosts[0], "bash", "-c", f"{prelude}; {step.command}", check=False)
        output = "" if step.output is None else " ".join(done.stdout.split())
        return Result(done.returncode, output, self.running()), done.stderr

    def running(self) -> str:
        project = self.directory.name
        services = [
            container["Labels"][self.service_label].removeprefix(f"{project}_")
            for host in self.hosts
            for container in api.request(self.lab.engine(host), "GET", "/containers/json")[1]
            if container["Labels"].get(self.project_label) == project
        ]
        return " ".join(sorted(services))


def docker_compose(lab: Lab, host: str, directory: Path) -> Tool:
    """Returns the tool that runs Docker Compose on one host's engine. It uses the classic builder, as the machine
    may lack buildx.
    """
    command = f"DOCKER_BUILDKIT=0 DOCKER_HOST=unix://{lab.engine(host)} {conda_forge.program('docker-compose')}"
    return Tool(lab, command, [host], "com.docker.compose.project", "com.docker.compose.service", directory)


def pyswarm_compose(lab: Lab, hosts: Sequence[str], directory: Path) -> Tool:
    labels = ("com.docker.stack.namespace", "com.docker.swarm.service.name")
    return Tool(lab, "pyswarm compose", hosts, *labels, directory)


def differences(script: Script, docker: Tool, pyswarm: Tool) -> list[str]:
    """Runs the whole script with both tools. Returns each difference that is not allowed, or no longer there."""
    found = []
    try:
        for tool in (docker, pyswarm):
            tool.write(script.files)
        for number, step in enumerate(script.steps, start=1):
            if problem := _compare(step, docker, pyswarm):
                found.append(f"step {number}, {step.command}: {problem}")
    finally:
        for tool in (docker, pyswarm):
            tool.run(Step("compose --profile '*' down -v --remove-orphans -t 0"))
    return found


def _compare(step: Step, docker: Tool, pyswarm: Tool) -> str:
    reference, reference_errors = docker.run(step)
    result, errors = pyswarm.run(step)
    if (reference.code, reference.output) != (step.code, step.output or ""):
        return f"the script is wrong about Docker Compose: {reference}\n{reference_errors}"
    expected = replace(reference, **step.pyswarm or {})
    if step.pyswarm and expected == reference:
        return f"Docker Compose does the same: {reference}"
    # `up -d` returns before tasks start. Every other command must be done when it returns.
    deadline = Deadline(_START_TIMEOUT_S)
    while "up -d" in step.command and result.running != expected.running and not deadline.is_over:
        time.sleep(_POLL_S)
        result = replace(result, running=pyswarm.running())
    return "" if result == expected else f"expected {expected}, got {result}\n{errors}"
