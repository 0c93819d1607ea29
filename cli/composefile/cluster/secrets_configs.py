"""Translates a Compose project's secrets and configs, and the services' references to them, into their form for a
stack. Pure.
"""

from pyswarm.cli.composefile.cluster.values import check_at, picked
from pyswarm.cli.composefile.convert.domains import domain_secrets
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.common.docker.object_names import check_file_name

KINDS = ("secrets", "configs")


def references(service: Config) -> Config:
    """Returns the ``secrets`` and ``configs`` of a service, with each octal ``mode`` converted to a number."""
    return {kind: list(map(_with_numeric_mode, given)) for kind, given in picked(service, KINDS).items()}


def _with_numeric_mode(reference: Config) -> Config:
    return {**reference, "mode": int(reference["mode"], 8)} if "mode" in reference else reference


def objects(kind: str, project: Project) -> dict[str, Config]:
    """Returns the definitions of the secrets or configs (``kind``) that the project's services use, in the form
    for a stack and by their names in the Compose file. Secrets that only builds use stay out of the swarm. Raises
    InvalidValue.
    """
    services = project.model["services"].values()
    used = {reference["source"] for service in services for reference in service.get(kind, [])}
    if kind == "secrets":
        used.update(key for service in services for key in domain_secrets(service).values())
    return {key: _object(kind, key, project) for key in project.model.get(kind, {}) if key in used}


def _object(kind: str, key: str, project: Project) -> Config:
    """Returns the definition of the top-level secret or config ``key`` in the form for a stack. Unless it is
    external, the result has a ``file``, or its ``content`` as bytes.
    """
    given = project.model[kind][key]
    if given.get("external"):
        return picked(given, ("name", "external"))
    check_at(check_file_name, given["name"], kind, key, "name")
    found = picked(given, ("name", "labels", "template_driver"))
    if given.get("file"):
        return {**found, "file": given["file"]}
    if "environment" in given:
        text = project.variable_of(kind, key, "environment") or ""
    else:
        # A config cannot be empty, and a blank line is the closest to that.
        text = given.get("content", "\n")
    return {**found, "content": text.encode(errors="surrogateescape")}
