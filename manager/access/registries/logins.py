"""Decides which tasks get the swarm's own credentials for a registry. Pure."""

from msgspec.structs import replace

from pyswarm.common.docker.image import registry_of
from pyswarm.common.security.registry_auth import encoded_auth
from pyswarm.common.types import Cluster, RegistryAuth, Task, TaskState

#: Credentials that are explicitly blank. A service has them if its tasks must not get the swarm's credentials.
ANONYMOUS = RegistryAuth(value=encoded_auth())
_NONE = RegistryAuth()


def login_for(cluster: Cluster | None, image: str) -> RegistryAuth:
    """Returns the swarm's credentials for the registry of an image. They are empty if the swarm is not logged in
    there.
    """
    if cluster is None or not cluster.registries:
        return _NONE
    registry = registry_of(image)
    return next((login.auth for login in cluster.registries if login.registry == registry), _NONE)


def awaits_image(task: Task) -> bool:
    """Returns whether the task's host may still have to pull the task's image."""
    return task.status.state.rank < TaskState.READY.rank and not task.is_attachment


def with_login(cluster: Cluster | None, task: Task) -> Task:
    """Returns the task with the swarm's credentials for its image's registry. The task is unchanged if it has
    credentials of its service, if it has no image to pull any more, or if the swarm is not logged in to that
    registry.
    """
    if task.pull_auth.value or not awaits_image(task):
        return task
    auth = login_for(cluster, task.spec.container_spec.image)
    return replace(task, pull_auth=auth) if auth.value else task
