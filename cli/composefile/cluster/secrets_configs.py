"""Translates a Compose project's secrets and configs, and the services' references to them, into their form for a
stack.
"""

import os
import posixpath
import stat
from contextlib import suppress

from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.cluster.values import check_at, picked
from pyswarm.cli.composefile.convert.domains import domain_secrets
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.common.docker.file_limits import SECRETS_FOLDER
from pyswarm.common.docker.object_names import check_file_name

KINDS = ("secrets", "configs")
#: The key of a secret whose file ``up`` creates if it is missing.
GENERATE_KEY = "x-pyswarm-generate"


def references(service: Config) -> Config:
    """Returns the ``secrets`` and ``configs`` of a service, with each octal ``mode`` converted to a number."""
    return {
        kind: [_with_numeric_mode(_without_parent_steps(kind, reference)) for reference in given]
        for kind, given in picked(service, KINDS).items()
    }


def _without_parent_steps(kind: str, reference: Config) -> Config:
    """Resolves ``..`` in the reference's target, as the managers refuse it. Other targets keep their spelling,
    because a new spelling would replace the service's tasks.
    """
    if ".." in reference.get("target", "").split("/"):
        return {**reference, "target": target_of(kind, reference)}
    return reference


def _with_numeric_mode(reference: Config) -> Config:
    return {**reference, "mode": int(reference["mode"], 8)} if "mode" in reference else reference


def target_of(kind: str, reference: Config) -> str:
    """Returns the path in the container of a service's reference to one of its secrets or configs (``kind``)."""
    folder = SECRETS_FOLDER if kind == "secrets" else "/"
    target = str(reference.get("target", reference["source"]))
    return posixpath.normpath(posixpath.join(folder, target))


def is_generated(project: Project, secret: str) -> bool:
    """Returns whether the secret with this name in the Compose file has ``x-pyswarm-generate``."""
    return GENERATE_KEY in (project.position("secrets", secret).data or ())


def declare_differences(project: Project, name: str, notices: Notices) -> None:
    """Adds a notice for each way in which a secret or config of the service ``name`` differs in its containers.

    Docker Compose mounts a ``file`` with the owner and mode that it has. It copies other content into the
    container, and gives a copy with a ``uid`` or ``gid`` to the container's user instead.
    """
    service = project.model["services"][name]
    user = service.get("user", "").partition(":")[0]
    for kind in KINDS:
        for reference in service.get(kind, ()):
            given, target = project.model[kind][reference["source"]], target_of(kind, reference)
            if kind == "secrets" and is_generated(project, reference["source"]):
                # The file's mode is pyswarm's choice, and says nothing about what the container needs.
                continue
            if given.get("file"):
                # A missing file is reported when its content is read.
                with suppress(OSError):
                    mode = stat.S_IMODE(os.stat(given["file"]).st_mode)
                    # The permission to write does not count, as both mounts are read-only.
                    if "mode" not in reference and mode & 0o555 != 0o444:
                        notices.declare("source-file-mode", name, target=target, mode=f"{mode:04o}", kind=kind)
            elif not given.get("external"):
                if not given.get("content") and "environment" not in given:
                    notices.declare("empty-config", name, target=target)
                if not service.get("read_only"):
                    notices.declare("read-only-file", name, target=target)
                if user and reference.keys() & {"uid", "gid"} and reference.get("uid") != user:
                    notices.declare("file-owner", name, target=target)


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
