"""Whose containers and networks an engine has."""

import pytest
from support.container_labels import built_image_labels, compose_labels, task_labels

from pyswarm.common.docker.foreign import ForeignContainer
from pyswarm.common.docker.ownership import is_network_of_project, project_of_container, task_of_container

TASK = task_labels("web.1.abc")
OF_DOCKER_SWARM = {key: value for key, value in TASK.items() if key.startswith("com.docker.")}


@pytest.mark.parametrize(
    ("name", "labels", "task_id"),
    [
        ("web.1.abc", TASK, "abc"),
        ("/web.1.abc", TASK, "abc"),
        ("from-a-committed-image", TASK, ""),
        ("web.1.abc", OF_DOCKER_SWARM, ""),
        ("web.1.abc", {}, ""),
    ],
)
def test_a_task_has_both_its_labels_and_its_name(name: str, labels: dict[str, str], task_id: str) -> None:
    assert task_of_container(name, labels) == task_id


@pytest.mark.parametrize(
    ("labels", "project"),
    [
        (compose_labels("shop"), "shop"),
        ({**built_image_labels("shop"), "com.docker.compose.oneoff": "True"}, "shop"),
        (built_image_labels("shop"), ""),
    ],
)
def test_the_labels_of_a_built_image_do_not_make_a_container_the_projects(
    labels: dict[str, str], project: str
) -> None:
    assert project_of_container(labels) == project
    assert ForeignContainer("id", "name", "running", labels=labels).project == project


def test_an_operator_takes_the_gateways_word_for_a_containers_project() -> None:
    redacted = ForeignContainer("", "shop-web-1", "running", labels={"com.docker.compose.project": "shop"})
    assert redacted.project == "shop"


def test_a_network_without_labels_belongs_to_no_project() -> None:
    assert is_network_of_project({"com.docker.compose.project": "shop"}, "shop")
    assert not is_network_of_project({"com.docker.compose.project": "shop"}, "blog")
    assert not is_network_of_project({}, "")
