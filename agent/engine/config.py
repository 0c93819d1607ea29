"""Builds the body of the engine's ``POST /containers/create`` from a task. Pure."""

import math
import re
from collections.abc import Sequence
from typing import Any

from pyswarm.agent.engine.api import NODE_LABEL, Attachment, FileMount
from pyswarm.agent.engine.endpoints import dns, endpoints, extra_hosts, network_mode, port_bindings
from pyswarm.agent.engine.healthcheck import healthcheck_config
from pyswarm.agent.engine.hostconfig import (
    confinement,
    devices,
    kernel_settings,
    limits,
    plain_options,
    resource_env,
)
from pyswarm.agent.engine.mounts import file_mount, tmpfs_text, user_mount
from pyswarm.common.docker.image_volumes import effective_mounts
from pyswarm.common.docker.labels import (
    EXPOSE_LABEL,
    OURS_LABEL,
    PROJECT_LABEL,
    SERVICE_ID_LABEL,
    SERVICE_NAME_LABEL,
    TASK_ID_LABEL,
    TASK_NAME_LABEL,
)
from pyswarm.common.docker.traefik import is_routed
from pyswarm.common.types import Task

#: An exposed port or range of ports, with its protocol. Only the first port of a range matters.
_EXPOSED = re.compile(r"([0-9]{1,5})(?:-[0-9]+)?(?:/(tcp|udp))?")


def labels(task: Task) -> dict[str, str]:
    """Returns the labels of a task's container: those of its spec, and the labels by which clients and a restarted
    agent recognise the task.
    """
    return {
        **task.spec.container_spec.labels,
        NODE_LABEL: task.node_id,
        SERVICE_ID_LABEL: task.service_id,
        SERVICE_NAME_LABEL: task.service_name,
        "com.docker.swarm.task": "",
        TASK_ID_LABEL: task.id,
        OURS_LABEL: "",
        TASK_NAME_LABEL: task.container_name,
    }


def container_config(
    task: Task,
    attachments: Sequence[Attachment],
    api: tuple[int, int],
    mounts: Sequence[FileMount] = (),
    *,
    egress: bool = True,
) -> dict[str, Any]:
    """Returns the body of the request that creates a task's container. With ``egress``, a container that has
    overlay networks is also to be on the egress network.
    """
    spec = task.spec.container_spec
    host = _host_config(task, attachments, mounts, egress=egress)
    config: dict[str, Any] = {
        "Image": spec.image,
        "Env": [*spec.env, *resource_env(task.generic_resources)],
        "Labels": labels(task),
        "Tty": spec.tty,
        "OpenStdin": spec.open_stdin,
        "StopTimeout": math.ceil(task.spec.stop_grace_s),
        "HostConfig": host,
    }
    if task.spec.pyswarm.await_attach:
        config["StdinOnce"] = True
    if exposed := [*host.get("PortBindings", ()), *_ports_for_traefik(task)]:
        config["ExposedPorts"] = {key: {} for key in exposed}
    # A command replaces the image's entry point, and with it the image's own arguments.
    if spec.command:
        # One empty word means no entry point. With an empty list the engine still knows the image's arguments.
        config["Entrypoint"] = [] if spec.command == ("",) else list(spec.command)
        config["Cmd"] = list(spec.args)
    elif spec.args:
        config["Cmd"] = list(spec.args)
    if spec.healthcheck is not None:
        config["Healthcheck"] = healthcheck_config(spec.healthcheck)
    for key, value in (
        ("Hostname", spec.hostname),
        ("User", spec.user),
        ("WorkingDir", spec.dir),
        ("StopSignal", spec.stop_signal),
    ):
        if value:
            config[key] = value
    if attachments:
        config["NetworkingConfig"] = {"EndpointsConfig": endpoints(attachments, api, egress=egress)}
    return config


def _ports_for_traefik(task: Task) -> list[str]:
    """Returns the ports, such as ``80/tcp``, that the container of a Compose service must expose if its labels
    make Traefik route to it: the container ports under ``ports:``, and those under ``expose:`` that the service's
    label ``EXPOSE_LABEL`` records (of a range, only the first port). The list is empty for other tasks.

    Unless a label names the port, Traefik uses the lowest port that the container exposes.
    """
    if PROJECT_LABEL not in task.service_labels or not is_routed(task.spec.container_spec.labels):
        return []
    declared = (_EXPOSED.fullmatch(entry) for entry in task.service_labels.get(EXPOSE_LABEL, "").split(","))
    return [
        *(f"{port.target_port}/{port.protocol}" for port in task.ports),
        *(f"{match[1]}/{match[2] or 'tcp'}" for match in declared if match),
    ]


def _host_config(
    task: Task, attachments: Sequence[Attachment], mounts: Sequence[FileMount], *, egress: bool
) -> dict[str, Any]:
    spec = task.spec.container_spec
    host: dict[str, Any] = {
        # The cluster decides what runs here, so the engine must not restart containers by itself.
        "RestartPolicy": {"Name": "no"},
        "ReadonlyRootfs": spec.read_only,
        **limits(task.spec.resources),
        **kernel_settings(spec),
        **confinement(spec.privileges, task.spec.pyswarm.security_opt),
        **devices(task.spec.pyswarm),
        **plain_options(task.spec),
        **dns(spec.dns_config, attachments, egress=egress),
    }
    if spec.init is not None:
        host["Init"] = spec.init
    for key, value in (
        (
            "Mounts",
            [*map(file_mount, mounts), *(user_mount(m) for m in effective_mounts(spec) if not tmpfs_text(m))],
        ),
        ("Tmpfs", {mount.target: text for mount in spec.mounts if (text := tmpfs_text(mount))}),
        ("GroupAdd", list(spec.groups)),
        ("ExtraHosts", extra_hosts(spec.hosts)),
        ("PortBindings", port_bindings(task)),
        ("NetworkMode", network_mode(task, attachments)),
        ("LogConfig", _log_config(task)),
    ):
        if value:
            host[key] = value
    return host


def _log_config(task: Task) -> dict[str, Any]:
    """Returns the ``LogConfig`` of the task's service, or else the swarm's default; empty if there is neither.

    A service that has the swarm's driver, or only options while the swarm has ``json-file``, keeps the swarm's
    limits on a log's size unless it sets its own size. It inherits no other option, as those may be credentials.
    """
    default = task.log_driver
    driver = task.spec.log_driver or default
    if driver is None:
        return {}
    if default is None or (driver.name or "json-file") != default.name or "max-size" in driver.options:
        return {"Type": driver.name, "Config": dict(driver.options)}
    inherited = {key: value for key, value in default.options.items() if key in ("max-size", "max-file")}
    return {"Type": default.name, "Config": inherited | driver.options}
