"""Runs sequences of commands under Docker Compose and under pyswarm, and reads the outcomes from the engine."""

import json
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor

from lab import api

from support.daily_commands.registry import ADDRESS, Registry
from support.daily_commands.steps import Command, Delete, EnginePull, MoveIn, Publish, Source, Step, Write
from support.env import wait_until
from support.parity_host import HOST, ParityHost

#: Without a network, a grace period and a long watch after an update, a step takes about a second.
_SERVICE = {
    "command": "sleep 9999",
    "network_mode": "none",
    "restart": "unless-stopped",
    "stop_signal": "SIGKILL",
    "deploy": {"update_config": {"monitor": "100ms"}},
}
#: The words that follow a command, so that it returns when it is done, asks nothing, and leaves nothing behind.
_OPTIONS = {"up": ["-d", "--wait"], "run": ["--rm", "-T"], "rm": ["-f"]}
_PARALLEL_PROJECTS = 4
_ENGINE_TIMEOUT_S = 120.0


class _Project:
    """One tool's copy of a sequence's project, which has its own directory and its own repository."""

    def __init__(self, host: ParityHost, registry: Registry, name: str, *, is_for_pyswarm: bool) -> None:
        self._host, self._registry, self._is_for_pyswarm = host, registry, is_for_pyswarm
        self._name = f"{name}-{'pyswarm' if is_for_pyswarm else 'docker'}"
        self._image = f"{ADDRESS}/{self._name}"
        self._is_in_swarm = is_for_pyswarm
        self._seen_ids: set[str] = set()

    def problems(self, steps: Sequence[Step]) -> list[str]:
        """Runs all steps, and removes the project. Returns a text for each outcome that is not as written."""
        self._is_in_swarm = self._is_for_pyswarm and MoveIn() not in steps
        found = []
        try:
            for number, step in enumerate(steps, start=1):
                if not isinstance(step, Command):
                    self._prepare(step)
                    continue
                expected = step.declared[1] if step.declared and self._is_in_swarm else step.outcome
                outcome, output = self._run(step)
                if outcome != expected:
                    found.append(
                        f"{self._name}, step {number}, {step.words}: {outcome!r}, not {expected!r}\n{output}"
                    )
        finally:
            self._remove()
        return found

    def _prepare(self, step: Step) -> None:
        match step:
            case Publish(release):
                self._registry.publish(self._name, release)
            case Delete(release):
                self._registry.delete(self._name, release)
            case EnginePull():
                self._host.docker("pull", self._image)
            case Write(services):
                model = {}
                for key, given in services.items():
                    keys = {"image": self._image, **_SERVICE, **given}
                    model[key] = {name: value for name, value in keys.items() if value is not None}
                self._host.write(self._name, {"compose.yaml": json.dumps({"services": model})})
            case Source(release):
                dockerfile = f"FROM busybox\nLABEL of={self._name} release={release}\nENV RELEASE={release}\n"
                self._host.write(self._name, {"source/Dockerfile": dockerfile})
            case MoveIn() if self._is_for_pyswarm:
                self._is_in_swarm = True
                self._host.pyswarm_compose(self._name, "up", "--move-in", "--yes")
                self._running()

    def _run(self, command: Command) -> tuple[str, str]:
        """Returns the command's outcome, and its output."""
        verb, *arguments = command.words.split()
        if verb == "run":
            arguments += ["sh", "-c", "echo run=$RELEASE"]
        done = self._compose(verb, *_OPTIONS.get(verb, ()), *arguments)
        words = [f"exit={done.returncode}"] if done.returncode else []
        words += (line for line in done.stdout.splitlines() if line.startswith("run="))
        return " ".join(words + self._running()), done.stdout + done.stderr

    def _compose(self, *argv: str) -> subprocess.CompletedProcess[str]:
        compose = self._host.pyswarm_compose if self._is_in_swarm else self._host.docker_compose
        return compose(self._name, *argv, check=False)

    def _running(self) -> list[str]:
        """Returns the outcome's word for each running container."""

        def is_settled() -> bool:
            services = [service for service, _, _ in self._containers()]
            return len(services) == len(set(services))

        # A rolling update is done when the new container runs. The old container may still be stopping then.
        wait_until(is_settled, 30, f"each service of {self._name} has at most one container")
        words = []
        for service, release, container_id in self._containers():
            words.append(f"{service}={release}{'' if container_id in self._seen_ids else '*'}")
            self._seen_ids.add(container_id)
        return words

    def _containers(self) -> list[tuple[str, str, str]]:
        """Returns the service, the release and the ID of each running container, except those of ``run``."""
        found = []
        engine = self._host.lab.engine(HOST)
        for container in api.request(engine, "GET", "/containers/json", timeout_s=_ENGINE_TIMEOUT_S)[1]:
            labels = container["Labels"]
            service = labels.get("com.docker.swarm.service.name") or labels.get("com.docker.compose.service", "")
            if labels.get("of") == self._name and "-run-" not in container["Names"][0]:
                found.append((service.removeprefix(f"{self._name}_"), labels["release"], container["Id"]))
        return sorted(found)

    def _remove(self) -> None:
        self._compose("--profile", "*", "down", "-v", "--remove-orphans")
        for config in self._host.cluster.get("/configs"):
            if config["Spec"]["Name"].startswith(f"{self._name}_"):
                self._host.cluster.request("DELETE", f"/configs/{config['ID']}")
        if images := self._host.docker("images", "-aq", f"--filter=label=of={self._name}").stdout.split():
            self._host.docker("rmi", "-f", *images, check=False)
        shutil.rmtree(self._host.lab.srv(HOST) / self._name, ignore_errors=True)


def problems(host: ParityHost, registry: Registry, sequences: Mapping[str, Sequence[Step]]) -> list[str]:
    """Runs each sequence under both tools. Returns a text for each outcome that is not as the sequence says."""
    with ThreadPoolExecutor(_PARALLEL_PROJECTS) as pool:
        results = [
            pool.submit(_Project(host, registry, name, is_for_pyswarm=is_for_pyswarm).problems, steps)
            for is_for_pyswarm in (True, False)
            for name, steps in sequences.items()
        ]
    return [problem for result in results for problem in result.result()]
