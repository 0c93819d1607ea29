"""Tells which specs Docker's client makes of a stack's files, in which it ignores some keys that pyswarm applies.
``docs/reference/stacks.md`` lists these keys. Pure.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pyswarm.cli.composefile.convert.names import labelled, scoped
from pyswarm.cli.composefile.convert.stack import Stack, stack_of
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.shared.json_objects import without_keys
from pyswarm.common.docker.labels import IMAGE_LABEL

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ServiceSpec

_IGNORED_KEYS = (
    "depends_on", "devices", "ipc", "network_mode", "pid", "privileged", "security_opt", "shm_size", "tmpfs",
)  # fmt: skip


def docker_specs(wanted: Stack, config: Config) -> dict[str, ServiceSpec]:
    """Returns by name the service specs that Docker's client sends for the merged content of stack files
    (``config``). ``wanted`` is what pyswarm makes of the same files.
    """
    services = {key: _service(service) for key, service in config["services"].items()}
    # Without its labels, a volume gets no settings from them. The labels are put back below.
    volumes = {key: without_keys(volume, ["labels"]) for key, volume in config.get("volumes", {}).items()}
    plain = stack_of(wanted.name, {**config, "services": services, "volumes": volumes}).services
    specs = {spec["Name"]: spec for spec in plain}
    for own in wanted.services:
        mounts = (spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ()) for spec in (own, specs[own["Name"]]))
        # The mounts of ``tmpfs`` come last.
        for labelled_mount, mount in zip(*mounts, strict=False):
            if labels := labelled_mount.get("VolumeOptions", {}).get("Labels"):
                mount["VolumeOptions"]["Labels"] = labels
    for key, service in config["services"].items():
        # pyswarm moves some labels of the containers to their service, such as those of domains.
        spec, labels = specs[scoped(wanted.name, key, service)], service.get("deploy", {}).get("labels")
        spec["Labels"] = {**labelled(wanted.name, labels), IMAGE_LABEL: service["image"]}
        spec["TaskTemplate"]["ContainerSpec"]["Labels"] = labelled(wanted.name, service.get("labels"))
    return specs


def _service(service: Config) -> Config:
    found = without_keys(service, (*_IGNORED_KEYS, "labels"))
    found["ports"] = [without_keys(port, ["host_ip"]) for port in service.get("ports", ())]
    found["volumes"] = [
        {**volume, "bind": without_keys(volume["bind"], ["create_host_path"])} if "bind" in volume else volume
        for volume in service.get("volumes", ())
    ]
    if service.get("entrypoint") == []:
        del found["entrypoint"]
    return found
