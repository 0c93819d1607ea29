"""The builds that a project's services ask for. Pure."""

from typing import Any, NamedTuple

from pyswarm.cli.composefile.project.model import Project
from pyswarm.common.docker.image import is_image_reference, with_tag

_SERVICE_PREFIX = "service:"


class Build(NamedTuple):
    """``image`` has a tag. ``options`` is the service's ``build`` in the project's model, with the service's
    platform. Each of its secrets has ``id``, and ``file`` or ``environment``."""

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
        """The name, soft limit and hard limit of each."""
        return [
            (name, limit["soft"], limit["hard"]) if isinstance(limit, dict) else (name, limit, limit)
            for name, limit in self.options.get("ulimits", {}).items()
        ]

    @property
    def extra_hosts(self) -> list[str]:
        """``NAME:ADDRESS`` of each, which all engines understand."""
        return [entry.replace("=", ":", 1) for entry in self.options.get("extra_hosts", ())]


def builds_of(project: Project) -> list[Build]:
    """One build for each image. Raises ComposeError."""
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


def is_remote(context: str) -> bool:
    """Whether a build context is a URL or an image. The model's paths are absolute."""
    return not context.startswith("/")


def image_of(project: Project, key: str) -> str:
    """A service's image as the file spells it, or else the name that Compose gives to its build."""
    return str(project.model["services"][key].get("image") or f"{project.name}-{key}".lower())


def _tag(project: Project, key: str) -> str:
    image = image_of(project, key)
    if "@" in image or not is_image_reference(image):
        raise project.error("services", key, "image", message=f'a build cannot be tagged "{image[:200]}"')
    return with_tag(image)


def _options(project: Project, key: str) -> dict[str, Any]:
    service = project.model["services"][key]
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
    secret = project.model["secrets"][reference["source"]]
    source = {name: secret[name] for name in ("file", "environment") if name in secret}
    if not source:
        message = f"secret {reference['source']} needs a file or an environment variable to be used in a build"
        raise project.error("services", key, "build", "secrets", message=message)
    return {"id": reference.get("target") or reference["source"], **source}


def _context(project: Project, key: str, context: str) -> str:
    """Another service's image is in the engine by the time it is needed."""
    if not context.startswith(_SERVICE_PREFIX):
        return context
    other = context.removeprefix(_SERVICE_PREFIX)
    if other not in project.model["services"]:
        message = f"the build needs service {other}: name it too, or enable its profile"
        raise project.error("services", key, "build", "additional_contexts", message=message)
    return f"docker-image://{_tag(project, other)}"
