"""Builds with the engine's classic builder, for which the client needs no other program."""

import base64
import json
import sys
from collections.abc import Callable
from contextlib import closing
from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.builds.context import ARCHIVED_DOCKERFILE
from pyswarm.cli.deploy.builds.sources import BuildSource
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.specs.registry_auth import credentials
from pyswarm.common.docker.image import registry_of
from pyswarm.common.security.registry_auth import address_of

_BUILDKIT_KEYS = (
    "additional_contexts", "cache_to", "entitlements", "no_cache_filter", "privileged", "provenance", "sbom",
    "secrets", "ssh",
)  # fmt: skip
_REMEDY = "needs BuildKit: install docker with its buildx plugin on this machine, and leave DOCKER_BUILDKIT unset"


def check(project: Project, source: BuildSource) -> None:
    """Raises CliError if the build uses an option or Dockerfile syntax that is known to need BuildKit."""
    options, keys = source.build.options, ("services", source.build.service, "build")
    for key in _BUILDKIT_KEYS:
        if options.get(key, "false") != "false":
            raise project.error(*keys, key, message=f"it {_REMEDY}")
    if len(options.get("platforms", ())) > 1:
        raise project.error(*keys, "platforms", message=f"more than one platform {_REMEDY}")
    if source.context is None and source.content:
        raise project.error(*keys, "dockerfile_inline", message=f"with a URL as the context, it {_REMEDY}")
    if feature := source.dockerfile.needs_buildkit:
        if source.path is None:
            raise project.error(*keys, "dockerfile_inline", message=f"{feature.name} {_REMEDY}")
        raise CliError(f"{source.path}:{feature.line}: {feature.name} {_REMEDY}")


def build(client: Client, source: BuildSource, *, quiet: bool) -> None:
    """Builds one image with the engine's classic builder. Without ``quiet``, prints the builder's output on
    standard error. Raises CliError if the build fails.
    """

    def write_body(send: Callable[[bytes], None]) -> None:
        if source.context:
            source.context.write_archive(source.content, send)

    # Closing the connection cancels the build.
    with closing(Client(client.host)) as own:
        reply = own.upload_and_stream("/build", _query(source), _registry_header(source), write_body)
        while line := own.received(reply.read_line):
            message = json.loads(line) if line.strip() else {}
            if "error" in message:
                raise CliError(f"failed to build service {source.build.service}: {message['error'].strip()}")
            if not quiet:
                print(_text(message), end="", file=sys.stderr, flush=True)


def _text(message: dict[str, Any]) -> str:
    """Returns the text to print for a message of the builder: the output of a step, or the state of a pull without
    its progress bars.
    """
    if "status" in message and not message.get("progress"):
        return ": ".join(filter(None, (message.get("id"), message["status"]))) + "\n"
    return str(message.get("stream", ""))


def _query(source: BuildSource) -> list[tuple[str, str]]:
    """Returns the query parameters of the engine's ``/build`` request for a build."""
    build, options = source.build, source.build.options
    ulimits = [{"Name": name, "Soft": soft, "Hard": hard} for name, soft, hard in build.ulimits]
    values = {
        "dockerfile": ARCHIVED_DOCKERFILE if source.context else options.get("dockerfile"),
        "remote": None if source.context else options["context"],
        "buildargs": json.dumps(build.args),
        "cachefrom": json.dumps(options.get("cache_from", [])),
        "labels": json.dumps(options.get("labels", {})),
        "ulimits": json.dumps(ulimits),
        "forcerm": True,
        "networkmode": options.get("network"),
        "nocache": options.get("no_cache"),
        "platform": "".join(options.get("platforms", ())),
        "pull": options.get("pull"),
        "shmsize": options.get("shm_size"),
        "target": options.get("target"),
    }
    return [
        *((name, str(value)) for name, value in values.items() if value),
        *(("t", tag) for tag in build.tags),
        *(("extrahosts", entry) for entry in build.extra_hosts),
    ]


def _registry_header(source: BuildSource) -> dict[str, str]:
    """Returns the HTTP header with the user's credentials for the registries of the images that the Dockerfile
    starts or copies from, and for no other registry.
    """
    addresses = {address_of(registry_of(image)) for image in source.dockerfile.images}
    found = {
        address: {**fields, "serveraddress": address} for address in addresses if (fields := credentials(address))
    }
    return {"X-Registry-Config": base64.urlsafe_b64encode(json.dumps(found).encode()).decode()}
