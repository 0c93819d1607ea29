"""Builds the images of ``tests/e2e/keys_project/builds`` with Docker Compose and with pyswarm, and records the
same facts about them. Docker Compose builds with BuildKit, because it drops several keys without it.
"""

import json
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Self

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from lab import programs

from support import conda_forge, image_registry
from support.before_after.key_run import SOURCE, Run
from support.before_after.settings import users_labels
from support.parity_host import HOST, ParityHost

_IMAGES = {
    "inline": "builds-named:1",
    "pulled": "builds-pulled",
    "buildkit": "builds-buildkit",
    "foreign": "builds-foreign",
}
#: The services that need no BuildKit.
CLASSIC = ("inline", "pulled")
_BASE = f"{image_registry.ADDRESS}/base"


class BuildRuns:
    """Makes the runs on a host. Use ``prepared`` to get an instance."""

    def __init__(self, host: ParityHost, client_folder: str) -> None:
        self._host, self._client_folder = host, client_folder

    @classmethod
    @contextmanager
    def prepared(cls, host: ParityHost) -> Iterator[Self]:
        """Gives the host the project's files, buildx, and a registry with a newer base image than its own."""
        (buildx,) = programs.chosen(programs.BUILDX, "0")
        key = ec.generate_private_key(ec.SECP256R1()).private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH, serialization.NoEncryption()
        )
        base = "FROM busybox\nARG RELEASE\nRUN echo $RELEASE > /release\n"
        files = {"builds/.env": "FROM_DOTENV=dotenv\n", "builds/ssh-key": key.decode(), "base/Dockerfile": base}
        directory = host.write("builds", files)
        shutil.copytree(SOURCE, directory, dirs_exist_ok=True)
        with tempfile.TemporaryDirectory() as name, image_registry.image_registries(host.lab, [HOST], Path(name)):
            folder = image_registry.client_folder(Path(name, "client"), image_registry.PASSWORD)
            Path(folder, "cli-plugins").symlink_to(f"{buildx}/usr/libexec/docker/cli-plugins")
            try:
                for release, tag in (("newer", _BASE), ("older", "builds-older")):
                    host.docker("build", f"--build-arg=RELEASE={release}", "--tag", tag, str(directory / "base"))
                host.docker("--config", folder, "push", _BASE)
                yield cls(host, folder)
            finally:
                host.docker("rmi", "--force", _BASE, "builds-older", check=False)
                shutil.rmtree(directory)

    def with_docker_compose(self) -> Run:
        """Builds all services with Docker Compose."""
        engine = f"DOCKER_HOST=unix://{self._host.lab.engine(HOST)}"
        return self._run(self._builder(engine, str(conda_forge.program("docker-compose"))), *_IMAGES)

    def with_pyswarm(self) -> Run:
        """Builds all services with pyswarm and buildx."""
        return self._run(self._builder("pyswarm", "compose"), *_IMAGES)

    def with_classic_builder(self) -> Run:
        """Builds the services in ``CLASSIC`` with pyswarm, as on a client without buildx."""
        return self._run(self._builder("DOCKER_BUILDKIT=0", "pyswarm", "compose"), *CLASSIC)

    def _builder(self, *program: str) -> Callable[..., object]:
        command = ("env", "-C", "/srv/builds/builds", f"DOCKER_CONFIG={self._client_folder}", *program, "build")
        return lambda *services: self._host.lab.sh(HOST, *command, *services)

    def _run(self, build: Callable[..., object], *services: str) -> Run:
        """Builds twice, to see which steps come from the cache."""
        self._host.docker("tag", "builds-older", _BASE)
        runnable = [service for service in services if service != "foreign"]
        facts = {}
        try:
            build(*services)
            first = {service: self._files_of(service) for service in runnable}
            build(*runnable)
            for service in runnable:
                random, facts[service, "content /built"] = self._files_of(service)
                facts[service, "second build"] = "is cached" if random == first[service][0] else "runs again"
            shown = self._host.docker("image", "inspect", *(_IMAGES[service] for service in services)).stdout
            for service, image in zip(services, json.loads(shown), strict=True):
                facts[service, "labels"] = str(users_labels(image["Config"].get("Labels")))
                facts[service, "architecture"] = image["Architecture"]
        finally:
            built = self._host.docker("images", "--format={{.Repository}}:{{.Tag}}", "builds-*").stdout.split()
            self._host.docker("rmi", *set(built) - {"builds-older:latest"}, check=False)
        return Run("", facts)

    def _files_of(self, service: str) -> tuple[str, str]:
        """Returns the contents of ``/random`` and ``/built`` in the service's image."""
        command = ("run", "--rm", "--network=none", _IMAGES[service], "cat", "/random", "/built")
        random, _, built = self._host.docker(*command).stdout.partition("\n")
        return random, built
