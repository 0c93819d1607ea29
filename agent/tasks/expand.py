"""Fills in the templates in a task's spec, just before its container is created. Pure."""

import msgspec

from pyswarm.common.docker.hostname import require_short
from pyswarm.common.docker.templates import TemplateValues, expand, template_values
from pyswarm.common.types import ContainerSpec, NodeDescription, Task
from pyswarm.common.types.container import Mount, VolumeOptions


def expanded(task: Task, node: NodeDescription) -> Task:
    """Returns ``task`` with the templates in its host name, environment and mounts filled in. Raises
    InvalidArgument for an invalid template, or a host name that has become too long.
    """
    values = template_values(task, node)
    return msgspec.structs.replace(
        task,
        spec=msgspec.structs.replace(task.spec, container_spec=_container(task.spec.container_spec, values)),
    )


def _container(spec: ContainerSpec, values: TemplateValues) -> ContainerSpec:
    hostname = expand(spec.hostname, values, "the host name")
    require_short(hostname)
    return msgspec.structs.replace(
        spec,
        hostname=hostname,
        env=tuple(_variable(line, values) for line in spec.env),
        mounts=tuple(_mount(mount, values) for mount in spec.mounts),
    )


def _variable(line: str, values: TemplateValues) -> str:
    name, equals, value = line.partition("=")
    return name + equals + expand(value, values, f"env {name}")


def _mount(mount: Mount, values: TemplateValues) -> Mount:
    where = f"mount {mount.target}"
    return msgspec.structs.replace(
        mount,
        source=expand(mount.source, values, where),
        target=expand(mount.target, values, where),
        volume_options=_volume(mount.volume_options, values, where),
    )


def _volume(options: VolumeOptions | None, values: TemplateValues, where: str) -> VolumeOptions | None:
    if options is None:
        return None
    driver = options.driver_config
    if driver is not None:
        filled = {key: expand(value, values, where) for key, value in driver.options.items()}
        driver = msgspec.structs.replace(driver, options=filled)
    return msgspec.structs.replace(
        options,
        labels={key: expand(value, values, where) for key, value in options.labels.items()},
        driver_config=driver,
    )
