"""Converts the engine's JSON about a container into a ``ContainerInfo``."""

from collections.abc import Mapping, Set
from datetime import datetime
from typing import Any

from aiodocker.containers import DockerContainer
from msgspec.structs import replace

from pyswarm.agent.engine.api import ContainerInfo, ContainerMount
from pyswarm.agent.engine.endpoints import EGRESS, host_ports
from pyswarm.agent.engine.healthcheck import failure_output, health_check_of, health_status
from pyswarm.agent.engine.hostconfig import has_net_admin
from pyswarm.common.docker.container_states import RUNNING_STATES
from pyswarm.common.docker.foreign import container_name
from pyswarm.common.docker.labels import SERVICE_ID_LABEL
from pyswarm.common.docker.log_drivers import LOCAL_LOG_DRIVERS
from pyswarm.common.docker.ownership import task_of_container

_NEVER = "0001-01-01T00:00:00Z"
#: The endings of the log options that name a collector, such as ``syslog-address`` and ``splunk-url``.
_COLLECTOR_OPTIONS = ("-address", "-url", "-endpoint")


def info_of(shown: Mapping[str, Any]) -> ContainerInfo:
    """Converts the result of inspecting a container into a ContainerInfo."""
    state = shown.get("State") or {}
    network = shown.get("NetworkSettings") or {}
    attached = network.get("Networks") or {}
    config = shown.get("Config") or {}
    check = config.get("Healthcheck") or {}
    container = str(shown.get("Name", "")).lstrip("/")
    return ContainerInfo(
        id=str(shown.get("Id", "")),
        name=container,
        task_id=task_of_container(container, config.get("Labels") or {}),
        running=bool(state.get("Running")),
        paused=bool(state.get("Paused")),
        # An error is no sign of a start: the engine also leaves one if the caller ends during its request.
        started=state.get("StartedAt", _NEVER) != _NEVER,
        pid=int(state.get("Pid") or 0),
        egress_addr=str((attached.get(EGRESS) or {}).get("IPAddress") or ""),
        bridge_addr=str((attached.get("bridge") or {}).get("IPAddress") or ""),
        net_admin=has_net_admin(shown.get("HostConfig") or {}),
        ports=host_ports(network.get("Ports") or {}),
        macs={
            name: str(settings["MacAddress"]) for name, settings in attached.items() if settings.get("MacAddress")
        },
        networks=frozenset(attached),
        exit_code=int(state.get("ExitCode") or 0),
        oom_killed=bool(state.get("OOMKilled")),
        error=str(state.get("Error") or ""),
        health=health_status(state, check),
        complaint=failure_output(state),
        exposed_ports=frozenset(config.get("ExposedPorts") or ()),
        health_check=health_check_of(config),
        mounts=_mounts(shown),
        declared_paths=tuple(config.get("Volumes") or ()),
        created_s=_seconds(shown.get("Created", _NEVER)),
        started_s=_seconds(state.get("StartedAt", _NEVER)),
        has_tty=bool(config.get("Tty")),
        log_collector=_log_collector((shown.get("HostConfig") or {}).get("LogConfig") or {}),
        service_id=(config.get("Labels") or {}).get(SERVICE_ID_LABEL, ""),
        image_id=str(shown.get("Image", "")),
    )


def _log_collector(log_config: Mapping[str, Any]) -> str:
    driver, options = log_config.get("Type") or "", log_config.get("Config") or {}
    if driver in LOCAL_LOG_DRIVERS:
        return ""
    return " ".join([driver, *(options[key] for key in sorted(options) if key.endswith(_COLLECTOR_OPTIONS))])


def info_of_listed(container: DockerContainer) -> ContainerInfo:
    """Converts an entry of the engine's container list into a ContainerInfo. The list has fewer details than an
    inspection.
    """
    name = container_name(container["Names"])
    return ContainerInfo(
        id=container.id,
        name=name,
        task_id=task_of_container(name, container["Labels"] or {}),
        running=container["State"] in RUNNING_STATES,
        paused=container["State"] == "paused",
        networks=frozenset((container["NetworkSettings"] or {}).get("Networks") or ()),
        health="unhealthy" if "(unhealthy)" in container["Status"] else "",
    )


def without_pause(info: ContainerInfo, paused_for_backup: Set[str]) -> ContainerInfo:
    """Returns ``info`` with ``paused`` cleared if the container's ID is in ``paused_for_backup``, the containers
    that pyswarm has paused while it copies their volumes for a backup or for replication.

    The task then stays in its service's load balancing, so new connections wait for the end of the pause instead
    of being refused.
    """
    return replace(info, paused=False, is_paused_for_backup=True) if info.id in paused_for_backup else info


def _mounts(shown: Mapping[str, Any]) -> tuple[ContainerMount, ...]:
    """Returns the mounts of an inspected container, including those in ``HostConfig.Tmpfs``."""
    host = shown.get("HostConfig") or {}
    names = {mount["Source"] for mount in host.get("Mounts") or () if mount.get("Source")}
    listed = []
    for mount in shown.get("Mounts") or ():
        name, source = str(mount.get("Name", "")), str(mount.get("Source", ""))
        listed.append(ContainerMount(str(mount["Destination"]), name, source, is_named=name in names))
    return (*listed, *map(ContainerMount, host.get("Tmpfs") or ()))


def _seconds(moment: str) -> float:
    return 0.0 if moment == _NEVER else datetime.fromisoformat(moment).timestamp()
