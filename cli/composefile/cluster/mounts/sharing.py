"""Finds the volumes and bind-mounted paths that tie a Compose service to one host. Pure."""

from collections.abc import Iterable, Mapping

from pyswarm.cli.composefile.cluster.braces import is_template
from pyswarm.cli.composefile.cluster.mounts.host_paths import HostPath
from pyswarm.cli.composefile.cluster.mounts.storage import ServiceGroup
from pyswarm.cli.composefile.cluster.scheduling import replicas
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.common.docker.engine_socket import ENGINE_SOCKETS
from pyswarm.common.docker.volume_drivers import uses_host_disk
from pyswarm.common.services.colocation import needs_several_hosts

#: The template in the name of a volume that each replica has for itself.
SLOT = "{{.Task.Slot}}"
#: The paths that keep no services together. Services mount them to learn about whichever host they run on.
_SYSTEM_PATHS = ENGINE_SOCKETS | {"/", "/dev", "/etc/localtime", "/etc/timezone", "/lib/modules", "/proc", "/sys"}


def is_spread(service: Config) -> bool:
    """Returns whether the file asks for the service's tasks on several hosts, which cannot share a directory. That
    is so for a global service, and for more replicas than ``max_replicas_per_node``.
    """
    deploy = service.get("deploy", {})
    max_per_node: int = deploy.get("placement", {}).get("max_replicas_per_node", 0)
    return str(deploy.get("mode")).startswith("global") or needs_several_hosts(replicas(service), max_per_node)


def group_of(
    name: str,
    service: Config,
    mounts: Iterable[Config],
    volumes: Mapping[str, Config],
    of_host: list[HostPath],
) -> ServiceGroup:
    """Returns a ``ServiceGroup`` (services that must run on one host) with only this service, and with the volumes
    and host paths that it needs on its host.

    ``mounts`` are the service's mounts as they will be in the swarm, and ``volumes`` has the project's volume
    definitions. ``of_host`` has the bind-mounted host paths of all services.
    """
    is_single = replicas(service) <= 1
    names: list[str] = []
    has_tmpfs = False
    for mount in mounts:
        if mount["type"] == "volume":
            volume = volumes[mount["source"]]
            options = volume.get("driver_opts", {})
            is_tmpfs = options.get("type") == "tmpfs"
            is_on_host = is_tmpfs or uses_host_disk(volume.get("driver", ""), options)
            volume_name = volume["name"].replace(SLOT, "1") if is_single else volume["name"]
            if "{{" not in volume_name and is_on_host and "bind" not in options.get("o", "").split(","):
                names.append(volume_name)
                has_tmpfs |= is_tmpfs
    paths: dict[str, bool] = {}
    for host_path in of_host:
        if host_path.service == name and not is_template(host_path.path) and host_path.path not in _SYSTEM_PATHS:
            paths[host_path.path] = paths.get(host_path.path, False) or host_path.has_data
    return ServiceGroup((name,), tuple(dict.fromkeys(names)), paths, bool(names) and not is_single, has_tmpfs)
