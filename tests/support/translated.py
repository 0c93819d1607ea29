"""Compose files translated for a swarm, with the specs as a manager reads and checks them."""

from pathlib import Path
from typing import Any

from pyswarm.cli.composefile.cluster.translate import Translation, translate
from pyswarm.cli.composefile.project.load import load_project
from pyswarm.cli.composefile.project.model import Project, ProjectOptions
from pyswarm.common.types import ServiceSpec
from pyswarm.gateway.docker_json.specs import network_spec, service_spec
from pyswarm.manager.control.validate.networks import check_network
from pyswarm.manager.control.validate.specs import check_service


def project_of(text: str, *services: str, **environment: str) -> Project:
    """Writes the text to ``compose.yaml`` in the current directory, and returns it loaded as the project
    ``app``.
    """
    Path("compose.yaml").write_text(text)
    return load_project(ProjectOptions(files=("compose.yaml",), name="app", services=services), environment)


def translated(text: str, **environment: str) -> Translation:
    """Returns a Compose file's translation for a swarm. Raises InvalidArgument if a manager would refuse a part of
    it.
    """
    translation = translate(project_of(text, **environment))
    for network in translation.stack.networks:
        check_network(network_spec(network))
    for spec in specs_of(translation).values():
        check_service(spec)
    return translation


def specs_of(translation: Translation) -> dict[str, ServiceSpec]:
    """Returns the specs of the translated services, by their names in the swarm."""
    return {spec["Name"]: service_spec(_with_ids(spec)) for spec in translation.stack.services}


def _with_ids(spec: dict[str, Any]) -> dict[str, Any]:
    container = dict(spec["TaskTemplate"]["ContainerSpec"])
    for kind in ("Secret", "Config"):
        container[f"{kind}s"] = [{**one, f"{kind}ID": "id"} for one in container.get(f"{kind}s", [])]
    return {**spec, "TaskTemplate": {**spec["TaskTemplate"], "ContainerSpec": container}}
