"""Decides which tasks get the swarm's own credentials for a registry. Pure.

1. A service without credentials of its own uses the swarm's login.
2. A service with credentials of its own uses the login if the registry refuses these, provided that the user who
   gave them may use the swarm's logins. That user has chosen the image.
3. A service with ``ANONYMOUS`` never uses the login.
"""

from msgspec.structs import replace

from pyswarm.common.docker.image import registry_of, repository_of
from pyswarm.common.security.registry_auth import encoded_auth
from pyswarm.common.types import Cluster, GivenAuth, RegistryAuth, Task, TaskState
from pyswarm.manager.access.users import may_use_logins
from pyswarm.manager.consensus.state import View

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


def credentials_for(view: View, image: str, given: GivenAuth) -> RegistryAuth:
    """Returns the credentials with which a node asks for the image of a service that has stored ``given``."""
    login = login_for(view.cluster, image)
    if not given.value:
        return login
    return RegistryAuth(value=given.value, fallback=login.value if may_use_login(view, given) else "")


def may_use_login(view: View, given: GivenAuth) -> bool:
    """Returns whether a service that has stored these credentials may use the swarm's login, by rules 1 to 3."""
    if given.value == ANONYMOUS.value:
        return False
    if not given.given_by:
        return True
    users = view.cluster.access.users if view.cluster is not None else ()
    return any(user.name == given.given_by and may_use_logins(user) for user in users)


def with_login(view: View, task: Task) -> Task:
    """Returns the task with the credentials for its image's registry. The task is unchanged if it has no image to
    pull any more.
    """
    return with_credentials(view, task) if awaits_image(task) else task


def with_credentials(view: View, task: Task) -> Task:
    """Returns the task with the credentials for its image's registry, whatever its state."""
    image = task.spec.container_spec.image
    given = _given_to(view, task) if task.pull_auth.value else GivenAuth()
    if given is None or (auth := credentials_for(view, image, given)) == task.pull_auth:
        return task
    return replace(task, pull_auth=auth)


def _given_to(view: View, task: Task) -> GivenAuth | None:
    """Returns the record of the credentials for a task that has its own, which says who gave them. For the
    service's present image these are the service's present credentials, as a task outlasts their renewal. For
    another image, returns None unless the service has the task's credentials for that image's repository, in its
    present or its previous spec.
    """
    if (service := view.services.get(task.service_id)) is None:
        return None
    if task.spec.container_spec.image == service.spec.image:
        return service.pull_auth
    own = repository_of(task.spec.container_spec.image), task.pull_auth.value
    for spec, given in ((service.spec, service.pull_auth), (service.previous_spec, service.previous_pull_auth)):
        if spec is not None and (repository_of(spec.image), given.value) == own:
            return given
    return None
