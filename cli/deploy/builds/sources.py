"""Reads what goes into each build, and orders the builds."""

import hashlib
import json
from collections.abc import Callable
from functools import cache
from graphlib import CycleError, TopologicalSorter
from pathlib import Path
from typing import Any, NamedTuple

from pyswarm.cli.composefile.cluster.builds import Build, build_of, is_remote
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.builds.context import BuildContext, read_context
from pyswarm.cli.deploy.builds.dockerfile import Dockerfile, ExpandsTooFar, analyze
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.input_files import MIB, read_file

_MAX_DOCKERFILE_BYTES = 4 * MIB
#: The build options that the digest leaves out, as they have paths of the client or do not change the image.
#: Contexts and Dockerfiles count by their content.
_NOT_IN_DIGEST = ("context", "dockerfile", "additional_contexts", "secrets", "ssh", "cache_from", "cache_to")


class BuildSource(NamedTuple):
    """An image build with its input: the context, and the Dockerfile's path, content and analysis.

    ``context`` is None for a URL, which the engine fetches. ``path`` is None unless the Dockerfile is a local
    file. ``digest`` is a hash of the input, which tells whether the image must be built again. It does not cover
    base images from outside the project, the content behind a URL, or the options ``secrets``, ``ssh``,
    ``cache_from`` and ``cache_to``.
    """

    build: Build
    context: BuildContext | None
    path: Path | None
    content: bytes
    dockerfile: Dockerfile
    digest: str = ""


def read_sources(project: Project, builds: list[Build]) -> list[BuildSource]:
    """Reads the context and Dockerfile of the ``builds``, and of the project's builds whose images they use.
    Returns the builds with that input and its hash, in the order in which they must be built.

    Raises CliError, for example for missing input, and for images that are built from each other.
    """
    sources: dict[str, BuildSource] = {}
    pending = list(builds)
    while pending:
        build = pending.pop(0)
        if build.image not in sources:
            sources[build.image] = _read(project, build)
            pending += filter(None, (build_of(project, base) for base in _bases(sources[build.image])))
    bases = {image: [base for base in _bases(source) if base in sources] for image, source in sources.items()}
    try:
        order = list(TopologicalSorter(bases).static_order())
    except CycleError as exc:
        cycle = exc.args[1]
        message = f"the images are built from each other: {' -> '.join(cycle)}"
        raise project.error("services", sources[cycle[0]].build.service, "build", message=message) from exc
    # Services often share a context.
    digest_of = cache(BuildContext.digest)
    for image in order:
        digest = _digest(sources[image], [sources[base].digest for base in bases[image]], digest_of)
        sources[image] = sources[image]._replace(digest=digest)
    return [sources[image] for image in order]


def with_options(source: BuildSource, options: dict[str, Any], args: dict[str, str]) -> BuildSource:
    """Returns the build ``source`` with the ``options`` and build ``args`` of the command line. The hash of its
    input stays the same, so that ``up`` deploys this build instead of building the image again.
    """
    build = source.build._replace(options={**source.build.options, **options, "args": source.build.args | args})
    return source._replace(build=build, dockerfile=_analyzed(build, source.content))


def _analyzed(build: Build, content: bytes) -> Dockerfile:
    try:
        return analyze(content, build.args, build.options.get("target", ""))
    except ExpandsTooFar as exc:
        raise CliError(f"cannot build {build.service}: {exc}") from exc


def _read(project: Project, build: Build) -> BuildSource:
    """Reads a build's Dockerfile and ``.dockerignore``, and returns the build with that input. The ``digest`` (the
    hash of the input) is left empty. Raises CliError.
    """
    options, keys = build.options, ("services", build.service, "build")
    context, path, content = None, None, options.get("dockerfile_inline", "").encode()
    if not is_remote(options["context"]):
        directory = Path(options["context"])
        if not directory.is_dir():
            raise project.error(*keys, "context", message=f"the build context {directory} is not a directory")
        if not content:
            path = _dockerfile_path(directory, options.get("dockerfile", "Dockerfile"))
            try:
                content = read_file(path, _MAX_DOCKERFILE_BYTES)
            except OSError as exc:
                raise project.error(*keys, "dockerfile", message=f"cannot read {path}: {exc.strerror}") from exc
        context = read_context(directory, path)
    if b"\0" in content:
        raise project.error(*keys, "dockerfile", message="Docker reads it only as UTF-8: save it in that encoding")
    return BuildSource(build, context, path, content, _analyzed(build, content))


def _dockerfile_path(directory: Path, name: str) -> Path:
    """Returns the path of the Dockerfile ``name`` in a directory. As with Docker, the default name is also found
    in lower case.
    """
    lower = directory / "dockerfile"
    return (
        lower if name == "Dockerfile" and not (directory / name).exists() and lower.exists() else directory / name
    )


def _bases(source: BuildSource) -> list[str]:
    """Returns the images that a build starts or copies from, and its additional contexts, which may name images
    too. The build's own image is left out: a Dockerfile that starts from that name extends the registry's image.
    """
    contexts = source.build.options.get("additional_contexts", {}).values()
    images = (*source.dockerfile.images, *(context.removeprefix("docker-image://") for context in contexts))
    return [image for image in images if image != source.build.image]


def _digest(source: BuildSource, bases: list[str], digest_of: Callable[[BuildContext], str]) -> str:
    """Returns a hash of a build's contexts, its Dockerfile, its options except ``secrets``, ``ssh``,
    ``cache_from`` and ``cache_to``, and ``bases``: the same kind of hash for each of the project's own images that
    the build uses.
    """
    options = source.build.options
    parts = [
        {name: value for name, value in options.items() if name not in _NOT_IN_DIGEST},
        digest_of(source.context) if source.context else [options["context"], options.get("dockerfile")],
        {
            name: context if is_remote(context) else digest_of(read_context(Path(context)))
            for name, context in options.get("additional_contexts", {}).items()
        },
        bases,
    ]
    return hashlib.sha256(json.dumps(parts, sort_keys=True).encode() + source.content).hexdigest()
