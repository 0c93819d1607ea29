"""Deploys releases of the stack ``app`` with pyswarm's client, or with the calls that Docker's client makes."""

import base64
import random
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import yaml

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.host import UnixTransport
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import PERMISSIONS
from pyswarm.common.types.service import CANARY_LABEL
from support.every_option import Json, port
from support.htpasswd import BCRYPT
from support.simulated.agents import BRIEF_IMAGE
from support.simulated.world import COMMAND_TIMEOUT_S, World
from support.version_walks.fields import BACK_SUBNET, PORT, all_changes, changed

#: ``compose up``, ``pyswarm stack deploy`` and ``docker stack deploy``.
PROJECT, STACK, DOCKER = WAYS = ("project", "stack", "docker")


class Release(NamedTuple):
    """The stack's services: the server ``web``, the server ``api`` without canaries, and perhaps ``seed``, which
    runs once. ``number`` is in the environment of ``api`` and ``seed``, so that each release changes them.
    """

    number: int
    #: The names of the changes of ``web``.
    changes: tuple[str, ...]
    #: 0 for a global service.
    replicas: int
    canaries: int
    has_seed: bool
    #: Is appended to the names of all services.
    suffix: str = ""


class Result(NamedTuple):
    """How a command has ended. ``is_ok`` is None if the client was killed because it waited too long."""

    is_ok: bool | None
    output: str


class Clients:
    """Sends a user's requests and commands to a simulated swarm, and adds them to ``log``."""

    def __init__(self, world: World, folder: Path, way: str, log: list[str]) -> None:
        self._world, self._folder, self.way, self._log = world, folder, way, log
        swarm = self.get("/swarm")
        allowing = changed(swarm["Spec"], {"Pyswarm/Policy/Allowed": sorted(PERMISSIONS)})
        self.post("/swarm/update", allowing, version=str(swarm["Version"]["Index"]))
        back = {"Name": "app_back", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": BACK_SUBNET}]}}
        self.post("/networks/create", back)
        if way == DOCKER:
            self.post(
                "/networks/create", {"Name": "app_default", "Labels": {STACK_LABEL: "app"}, "Driver": "overlay"}
            )
        self._token_id = self.create("secrets", "token")
        self.create("secrets", "users", f"ann:{BCRYPT}\n")
        self.changes = all_changes(self.create("secrets", "password"), self.create("configs", "settings"))

    def _call(self, method: str, *arguments: Any, **query: str) -> Any:
        with mock.patch.object(UnixTransport, "open", self._world._connect):
            return getattr(Client(self._world._rig.host), method)(*arguments, **query)

    def get(self, path: str) -> Any:
        return self._call("get", path)

    def post(self, path: str, body: Any = None, **query: str) -> Any:
        return self._call("post", path, body, **query)

    def delete(self, path: str) -> None:
        self._call("delete", path)

    def create(self, kind: str, name: str, content: str = "x") -> str:
        """Creates a secret or config, and returns its ID."""
        return self.post(f"/{kind}/create", {"Name": name, "Data": base64.b64encode(content.encode()).decode()})[
            "ID"
        ]

    def update(self, path: str, values: Json, *, whole: Json | None = None, **query: str) -> Result:
        """Changes the values of an object's spec, or replaces it with ``whole``, as Docker's client does."""
        present = self.get(path)
        spec = whole or changed(present["Spec"], values)
        version = str(present["Version"]["Index"])
        return self.send(f"{path}/update", spec, str(values or query or ""), version=version, **query)

    def send(self, path: str, body: Json, summary: str, **query: str) -> Result:
        """Posts a request that the managers may refuse. The log has ``summary`` in place of the body."""
        try:
            self.post(path, body, **query)
        except CliError as error:
            return self._noted(f"POST {path} {summary}", Result(False, str(error)))
        return self._noted(f"POST {path} {summary}", Result(True, ""))

    def run(self, *argv: str) -> Result:
        began_s = self._world.loop.time()
        is_ok, output = self._world.pyswarm(*argv)
        was_killed = not is_ok and self._world.loop.time() - began_s > COMMAND_TIMEOUT_S
        return self._noted(f"pyswarm {' '.join(argv)}", Result(None if was_killed else is_ok, output))

    def run_for_stack(self, command: str, *arguments: str) -> Result:
        """Runs a command that both stacks and projects have, such as ``rollback``."""
        if self.way == PROJECT:
            return self.run("compose", "-p", "app", command, *arguments)
        return self.run("stack", command, "app", *arguments)

    def _noted(self, request: str, result: Result) -> Result:
        self._log += [f"$ {request}", *result.output.splitlines()[-8:], f"succeeded: {result.is_ok}"]
        return result

    def deploy(self, release: Release, rng: random.Random) -> Result:
        """Deploys a release, and removes the other services. Only pyswarm's client waits for the services."""
        self._log.append(f"deploying {release}")
        if self.way == DOCKER:
            return self._deploy_as_docker(release, rng)
        networks = {"default": {}, "back": {"external": True, "name": "app_back"}}
        content = {"services": self._file(release), "networks": networks, "secrets": {"token": {"external": True}}}
        (self._folder / "compose.yaml").write_text(yaml.safe_dump(content))
        if self.way == PROJECT:
            return self.run("compose", "-p", "app", "up", "--pull=never", "--remove-orphans")
        return self.run(
            "stack", "deploy", "-qc", "compose.yaml", "--detach=false", "--prune", "--resolve-image=never", "app"
        )

    def _deploy_as_docker(self, release: Release, rng: random.Random) -> Result:
        """Removes services first, and then sends the others in any order, with pauses for the registry."""
        specs = self._specs(release)
        present = [s["Spec"]["Name"] for s in self.get("/services") if STACK_LABEL in s["Spec"]["Labels"]]
        for name in sorted(set(present) - specs.keys()):
            self.delete(f"/services/{name}")
        for name in rng.sample(sorted(specs), len(specs)):
            self._world.wait(rng.choice([0, 0, 2]))
            if name in present:
                result = self.update(f"/services/{name}", {}, whole=specs[name])
            else:
                result = self.send("/services/create", specs[name], name)
            if not result.is_ok:
                return result
        return Result(True, "")

    def _file(self, release: Release) -> Json:
        mode = {"replicas": release.replicas} if release.replicas else {"mode": "global"}
        web = {"image": "web:1", "ports": [f"{PORT}:80"], "secrets": ["token"]}
        web["deploy"] = {**mode, "labels": _labels(release)}
        for name in release.changes:
            web = changed(web, self.changes[name].file)
        if "depends_on" in web:
            web["depends_on"] = [f"api{release.suffix}"]
        environment = {"RELEASE": str(release.number)}
        services = {"web": web, "api": {"image": "api:1", "expose": ["80"], "environment": environment}}
        if release.has_seed:
            once = {"restart_policy": {"condition": "none"}}
            services["seed"] = {"image": BRIEF_IMAGE, "environment": environment, "deploy": once}
        return {name + release.suffix: service for name, service in services.items()}

    def _specs(self, release: Release) -> Json:
        def spec(name: str, image: str) -> Json:
            template = {
                "ContainerSpec": {"Image": image},
                "Networks": [{"Target": "app_default", "Aliases": [name]}],
            }
            return {
                "Name": f"app_{name}{release.suffix}",
                "Labels": {STACK_LABEL: "app"},
                "TaskTemplate": template,
            }

        token = {"SecretID": self._token_id, "SecretName": "token", "File": {"Name": "token"}}
        values = {
            "Labels": {STACK_LABEL: "app", **_labels(release)},
            "Mode": {"Replicated": {"Replicas": release.replicas}} if release.replicas else {"Global": {}},
            "EndpointSpec/Ports": [port(PORT, 80, "ingress")],
            "TaskTemplate/ContainerSpec/Secrets": [token],
        }
        web = changed(spec("web", "web:1"), values)
        # Docker's client ignores dependencies.
        for name in (name for name in release.changes if name != "dependency"):
            web = changed(web, self.changes[name].spec)
        environment = {"TaskTemplate/ContainerSpec/Env": [f"RELEASE={release.number}"]}
        specs = [web, changed(spec("api", "api:1"), environment)]
        if release.has_seed:
            once = {"TaskTemplate/RestartPolicy/Condition": "none"}
            specs.append(changed(spec("seed", BRIEF_IMAGE), environment | once))
        return {spec["Name"]: spec for spec in specs}


def _labels(release: Release) -> dict[str, str]:
    # No published port leads to the domain's port, because the managers would then refuse a password.
    labels = {"pyswarm.domain": "shop.example.org", "pyswarm.domain.port": "3000"}
    return labels | ({CANARY_LABEL: str(release.canaries)} if release.canaries else {})
