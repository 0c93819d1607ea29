"""Credentials for registries: whose a task gets, and what clients send."""

import pytest

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.registry_auth import encoded_auth, is_blank, registry_named
from pyswarm.common.types import (
    Cluster,
    ContainerSpec,
    RegistryAuth,
    RegistryLogin,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
)
from pyswarm.manager.access.registries import ANONYMOUS
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.tasks.dispatcher.assignments import AssignmentSet

NONE, OLD, NEW, OWN = (RegistryAuth(value=text) for text in ("", "old", "new", "own"))


def logged_in(view: LiveView, auth: RegistryAuth) -> None:
    view.clusters.put(Cluster(id="c", registries=(RegistryLogin(registry="r.example:5000", auth=auth),)))


def task(name: str, image: str, state: TaskState, auth: RegistryAuth = NONE) -> Task:
    spec = TaskSpec(container_spec=ContainerSpec(image=image))
    return Task(id=name, node_id="n", spec=spec, status=TaskStatus(state=state), pull_auth=auth)


def test_a_task_gets_the_newest_login_while_it_may_need_its_image_unless_its_service_has_credentials() -> None:
    view, sent = LiveView(), AssignmentSet("n")
    logged_in(view, OLD)
    for each in (
        task("waits", "r.example:5000/app", TaskState.ASSIGNED),
        task("runs", "r.example:5000/app", TaskState.RUNNING),
        task("elsewhere", "busybox", TaskState.ASSIGNED),
        task("own", "r.example:5000/app", TaskState.ASSIGNED, OWN),
        task("anonymous", "r.example:5000/app", TaskState.ASSIGNED, ANONYMOUS),
    ):
        view.tasks.put(each)

    def next_sent() -> dict[str, RegistryAuth]:
        sent.dirty_all = True
        return {
            change.id: change.new.pull_auth for change in sent.next_changes(view) if isinstance(change.new, Task)
        }

    assert next_sent() == {"waits": OLD, "runs": NONE, "elsewhere": NONE, "own": OWN, "anonymous": ANONYMOUS}
    logged_in(view, NEW)
    assert next_sent() == {"waits": NEW}
    view.tasks.put(task("waits", "r.example:5000/app", TaskState.RUNNING))
    assert next_sent() == {}, "a task that has its image needs no credentials any more"


@pytest.mark.parametrize(
    ("text", "registry"),
    [
        ("", "docker.io"),
        ("https://index.docker.io/v1/", "docker.io"),
        ("https://r.example/v2/", "r.example"),
        ("r.example:5000", "r.example:5000"),
        ("localhost", "localhost"),
    ],
)
def test_a_registry_is_known_by_the_name_in_its_images(text: str, registry: str) -> None:
    assert registry_named(text) == registry


@pytest.mark.parametrize("text", ["registry", "r.example:x", "https://", "r .example", "a@r.example"])
def test_what_is_in_no_images_name_is_no_registry(text: str) -> None:
    with pytest.raises(InvalidArgument, match="is no registry: its name must have"):
        registry_named(text)


def test_a_header_without_a_password_or_token_has_no_credentials() -> None:
    assert is_blank("")
    assert is_blank(encoded_auth())
    assert is_blank(encoded_auth(username="ann", serveraddress="r.example"))
    assert not is_blank(encoded_auth(password="x"))
    assert not is_blank(encoded_auth(Password="x"))
    assert not is_blank(encoded_auth(identitytoken="x"))
    assert not is_blank("c2VjcmV0")
