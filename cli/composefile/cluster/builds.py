"""Lists the image builds that a project's services ask for. Pure."""

from typing import Any, NamedTuple

from pyswarm.cli.composefile.project.model import Project
from pyswarm.common.docker.image import is_image_reference, with_tag

_SERVICE_PREFIX = "service:"


class Build(NamedTuple):
    """The build of one container image for a service of a Compose project.

    ``image`` is the image's name with a tag. ``options`` is the service's ``build`` section, with the service's
    ``platform`` as ``platforms``. Each entry of ``options["secrets"]`` has an ``id``, and a ``file`` or
    ``content``.
    """

    service: str
    image: str
    options: dict[str, Any]

    @property
    def args(self) -> dict[str, str]:
        """The build arguments that have a value."""
        return {name: value for name, value in self.options.get("args", {}).items() if value is not None}

    @property
    def tags(self) -> list[str]:
        """All names of the image."""
        return [self.image, *self.options.get("tags", ())]

    @property
    def ulimits(self) -> list[tuple[str, int, int]]:
        """The name, soft limit and hard limit of each ulimit of the build."""
        return [
            (name, limit.get("soft", 0), limit.get("hard", 0)) if isinstance(limit, dict) else (name, limit, limit)
            for name, limit in self.options.get("ulimits", {}).items()
        ]

    @property
    def extra_hosts(self) -> list[str]:
        """The build's extra hosts, each as ``NAME:ADDRESS``, which is the form that all engines understand."""
        return [entry.replace("=", ":", 1) for entry in self.options.get("extra_hosts", ())]


def builds_of(project: Project) -> list[Build]:
    """Returns one build for each image that is built by a service which profiles and the command line have
    selected. Raises ComposeError, for example if two services build the same image differently.
    """
    builds: dict[str, Build] = {}
    for key, service in project.model["services"].items():
        if "build" not in service:
            continue
        build = Build(key, _tag(project, key), _options(project, key))
        first = builds.setdefault(build.image, build)
        if first.options != build.options:
            message = f"service {first.service} builds {build.image} differently: give one of them another image"
            raise project.error("services", key, "build", message=message)
    return list(builds.values())


def build_of(project: Project, image: str) -> Build | None:
    """Returns the build of the first service that builds this image, or None if no service does. Services that
    profiles or the command line have left out count too. Raises ComposeError for invalid build settings.
    """
    for key, service in project.all_services.items():
        if "build" in service and with_tag(project.image_of(key)) == with_tag(image):
            return Build(key, _tag(project, key), _options(project, key))
    return None


def is_remote(context: str) -> bool:
    """Returns whether a build context counts as a URL or an image instead of a local directory, which it does
    unless it starts with ``/``. Loading a project has made the relative paths of local contexts absolute.
    """
    return not context.startswith("/")


def _tag(project: Project, key: str) -> str:
    """Returns the name and tag for the image that the service builds. Raises ComposeError if its ``image`` cannot
    be a tag.
    """
    image = project.image_of(key)
    if "@" in image or not is_image_reference(image):
        raise project.error("services", key, "image", message=f'a build cannot be tagged "{image[:200]}"')
    return with_tag(image)


def _options(project: Project, key: str) -> dict[str, Any]:
    """Returns the ``build`` section of the service ``key`` without empty values. The service's ``platform``
    replaces ``platforms``, each secret gets its file or content, and each additional context ``service:NAME``
    becomes a reference to that service's image.
    """
    service = project.all_services[key]
    given = service["build"]
    options = {
        **given,
        "platforms": [service["platform"]] if service.get("platform") else given.get("platforms"),
        "secrets": [_secret(project, key, reference) for reference in given.get("secrets", ())],
        "additional_contexts": {
            name: _context(project, key, context) for name, context in given.get("additional_contexts", {}).items()
        },
    }
    return {name: value for name, value in options.items() if value}


def _secret(project: Project, key: str, reference: dict[str, Any]) -> dict[str, str]:
    """Returns a build secret's ``id`` with its ``file`` or ``content``. Raises ComposeError if the secret has
    neither a file nor a variable.
    """
    name = reference["source"]
    secret, id_ = project.model.get("secrets", {}).get(name, {}), reference.get("target") or name
    if "file" in secret:
        return {"id": id_, "file": secret["file"]}
    if "environment" in secret:
        return {"id": id_, "content": project.variable_of("secrets", name, "environment") or ""}
    message = f"secret {name} needs a file or an environment variable to be used in a build"
    raise project.error("services", key, "build", "secrets", message=message)


def _context(project: Project, key: str, context: str) -> str:
    """Returns an additional build context, with ``service:NAME`` replaced by a ``docker-image://`` reference to
    that service's image. Raises ComposeError.
    """
    if not context.startswith(_SERVICE_PREFIX):
        return context
    other = context.removeprefix(_SERVICE_PREFIX)
    if other not in project.all_services:
        raise project.error("services", key, "build", "additional_contexts", message=f"no such service: {other}")
    return f"docker-image://{_tag(project, other)}"
