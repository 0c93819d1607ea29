"""The labels by which containers are known to be a task's or a Compose project's."""


def compose_labels(project: str, service: str = "web") -> dict[str, str]:
    """Returns the labels that Docker Compose gives to a service's container."""
    return {
        **built_image_labels(project, service),
        "com.docker.compose.config-hash": "0",
        "com.docker.compose.container-number": "1",
        "com.docker.compose.oneoff": "False",
    }


def built_image_labels(project: str, service: str = "web") -> dict[str, str]:
    """Returns the labels that Docker Compose gives to an image that it builds."""
    return {"com.docker.compose.project": project, "com.docker.compose.service": service}


def task_labels(container_name: str, node_id: str = "node") -> dict[str, str]:
    """Returns the labels that pyswarm gives to a task's container, whose name is ``SERVICE.SLOT.TASK_ID``."""
    return {
        "com.pyswarm.task": "",
        "com.docker.swarm.node.id": node_id,
        "com.docker.swarm.service.name": container_name.partition(".")[0],
        "com.docker.swarm.task.id": container_name.rpartition(".")[2],
        "com.docker.swarm.task.name": container_name,
    }
