"""Asks the swarm in which form it has the files that a project mounts, which later deployments keep."""

import os

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.mixed_releases import has_older_host
from pyswarm.cli.api.stack_objects import listed
from pyswarm.cli.composefile.cluster.mounts.data_files import DeployedFiles
from pyswarm.cli.composefile.project.model import Project
from pyswarm.common.docker.secret_archives import archive_of


def deployed_files(client: Client, project: Project) -> DeployedFiles:
    """Returns the swarm's volumes, the paths at which the project's services get secrets, and whether all hosts
    are upgraded. The swarm is asked only if a service may write to a path of this machine that is not a directory.
    """
    mounts = (mount for service in project.all_services.values() for mount in service.get("volumes", ()))
    written = {mount.get("source") for mount in mounts if not mount.get("read_only")}
    if all(os.path.isdir(path) for path in project.written_binds if path in written):
        return DeployedFiles()
    volumes = {volume["Name"] for volume in client.get("/pyswarm/volumes")["Volumes"]}
    secret_targets = {}
    for service in listed(client, "services", project.name):
        container = service["Spec"]["TaskTemplate"]["ContainerSpec"]
        volumes.update(mount.get("Source", "") for mount in container.get("Mounts") or ())
        names = (secret["File"]["Name"] for secret in container.get("Secrets") or ())
        secret_targets[service["Spec"]["Name"]] = frozenset(archive_of(name) or name for name in names)
    return DeployedFiles(frozenset(volumes), secret_targets, has_older_host(client))
