"""Reads the content of Docker Swarm's secrets, which only a task can do. It stays in this process's memory.

A task sees a templated secret only with its template filled in. But a templated config that has nothing but
``{{ secret "NAME" }}`` gets the secret's own text.
"""

import base64
import json
from collections.abc import Iterator
from http import HTTPStatus

from pyswarm.cli.api.types.specs import FileReference, FileTarget, ServiceSpec
from pyswarm.cli.provision.takeover.actions import POLL_S, RETRY_S, helper_image, retried
from pyswarm.cli.provision.takeover.inventory import HELPER
from pyswarm.cli.provision.takeover.journal import Journal
from pyswarm.cli.provision.takeover.machine import Api
from pyswarm.cli.provision.takeover.record import Inventory, MovedFile
from pyswarm.cli.shared.errors import CliError, ignoring_status
from pyswarm.cli.shared.pacing import rounds

_OWN = json.dumps({"label": [HELPER]})


def read_secrets(journal: Journal) -> dict[str, bytes]:
    """Returns the content of all secrets by their IDs. Raises CliError."""
    inventory, docker = journal.inventory, journal.docker
    secrets = [file for file in inventory.files if file.kind == "secret"]
    if not secrets:
        return {}
    member = next(member for member in inventory.members if member.availability == "active")
    machine = journal.machines[member.id]
    remove_reader(docker)
    templated = [secret for secret in secrets if secret.spec.get("Templating")]
    configs = [_raw_config(docker, secret) for secret in templated]
    references = [_reference(secret, secret.id) for secret in secrets]
    if templated:
        others = list(_template_inputs(inventory))
        references += [each for each in others if "SecretID" in each]
        configs += [each for each in others if "ConfigID" in each]
    spec: ServiceSpec = {
        "Name": HELPER,
        "Labels": {HELPER: "true"},
        "EndpointSpec": {"Mode": "dnsrr"},
        "TaskTemplate": {
            "ContainerSpec": {
                # Docker Swarm asks no registry for an image that is named by its ID.
                "Image": helper_image(machine),
                "Command": ["/bin/sleep", "600"],
                "StopGracePeriod": 1,
                "Secrets": references,
                "Configs": configs,
            },
            "LogDriver": {"Name": "none"},
            "RestartPolicy": {"Condition": "none"},
            "Placement": {"Constraints": [f"node.id=={member.id}"]},
        },
    }
    try:
        pid = _pid_of(docker, docker.post("/services/create", spec)["ID"])
        paths = [f"/raw/{s.id}" if s in templated else f"/run/secrets/{s.id}" for s in secrets]
        return dict(zip((secret.id for secret in secrets), machine.read_files(pid, paths), strict=True))
    finally:
        remove_reader(docker)


def remove_reader(docker: Api) -> None:
    """Removes the service that reads the secrets, and its configs."""

    def remove() -> None:
        for kind in ("services", "configs"):
            for own in docker.get(f"/{kind}", filters=_OWN):
                with ignoring_status(HTTPStatus.NOT_FOUND):
                    docker.delete(f"/{kind}/{own['ID']}")

    retried(f"remove the service {HELPER}", remove)


def _target(name: str) -> FileTarget:
    return {"Name": name, "UID": "0", "GID": "0", "Mode": 0o400}


def _reference(file: MovedFile, target: str) -> FileReference:
    if file.kind == "secret":
        return {"SecretID": file.id, "SecretName": file.spec["Name"], "File": _target(target)}
    return {"ConfigID": file.id, "ConfigName": file.spec["Name"], "File": _target(target)}


def _raw_config(docker: Api, secret: MovedFile) -> FileReference:
    name, data = f"{HELPER}.{secret.id}", base64.b64encode(f'{{{{ secret "{secret.id}" }}}}'.encode()).decode()
    body = {"Name": name, "Labels": {HELPER: "true"}, "Templating": {"Name": "golang"}, "Data": data}
    config_id = docker.post("/configs/create", body)["ID"]
    return {"ConfigID": config_id, "ConfigName": name, "File": _target(f"/raw/{secret.id}")}


def _template_inputs(inventory: Inventory) -> Iterator[FileReference]:
    """Yields the files that templated secrets may name, without which the task would not start: all secrets under
    their names, and whatever the services that use such secrets mount.
    """
    files = {file.id: file for file in inventory.files}
    targets: dict[tuple[str, str], MovedFile] = {
        (file.kind, file.spec["Name"]): file for file in inventory.files if file.kind == "secret"
    }
    for service in inventory.services:
        container = service.spec["TaskTemplate"]["ContainerSpec"]
        used = [*(container.get("Secrets") or ()), *(container.get("Configs") or ())]
        own = [(files[each.get("SecretID") or each["ConfigID"]], each["File"]["Name"]) for each in used]
        if any(file.kind == "secret" and file.spec.get("Templating") for file, _ in own):
            targets |= {(file.kind, target): file for file, target in own}
    return (_reference(file, target) for (_, target), file in targets.items())


def _pid_of(docker: Api, service_id: str) -> int:
    reason = "it has no task"
    for _ in rounds(POLL_S, RETRY_S):
        for task in docker.get("/tasks", filters=json.dumps({"service": [service_id]})):
            status = task["Status"]
            if status["State"] == "running":
                return int(status["ContainerStatus"]["PID"])
            reason = status.get("Err") or f"its task is {status['State']}"
            if status["State"] in ("failed", "rejected"):
                raise CliError(f"cannot read the secrets: {reason}")
    raise CliError(f"cannot read the secrets, as the service {HELPER} does not start: {reason}")
