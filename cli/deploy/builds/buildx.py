"""Builds with the BuildKit of the manager's engine, through the client's ``docker buildx``."""

import csv
import io
import os
import subprocess
import sys
from collections.abc import Iterator

from pyswarm.cli.api.endpoint import DEFAULT_SOCKET, DaemonEndpoint
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.api.remote.address import parse_address
from pyswarm.cli.api.remote.ssh import SshTransport
from pyswarm.cli.deploy.builds.sources import BuildSource
from pyswarm.cli.shared.errors import CliError

#: The keys of a build section that map directly to a flag. A list gives the flag once for each value.
_FLAGS = {
    "cache_from": "--cache-from", "cache_to": "--cache-to", "entitlements": "--allow", "network": "--network",
    "no_cache": "--no-cache", "no_cache_filter": "--no-cache-filter", "platforms": "--platform",
    "provenance": "--provenance", "pull": "--pull", "sbom": "--sbom", "shm_size": "--shm-size", "ssh": "--ssh",
    "target": "--target",
}  # fmt: skip
#: The environment variables that are not passed on, as they could send the build to another engine than the
#: command's.
_ENDPOINT_VARIABLES = ("DOCKER_CERT_PATH", "DOCKER_CONTEXT", "DOCKER_HOST", "DOCKER_TLS", "DOCKER_TLS_VERIFY")


def is_usable() -> bool:
    """Returns whether buildx is installed, and the user has not turned BuildKit off."""
    if os.environ.get("DOCKER_BUILDKIT", "").lower() in ("0", "f", "false"):
        return False
    try:
        return subprocess.run(["docker", "buildx", "version"], capture_output=True, check=False).returncode == 0
    except OSError:
        return False


def build(host: DaemonHost, source: BuildSource, *, quiet: bool) -> None:
    """Builds one image by running ``docker buildx build`` against the daemon ``host``. Without ``quiet``,
    the progress goes to standard error. Raises CliError if the build fails.
    """
    environment = {name: value for name, value in os.environ.items() if name not in _ENDPOINT_VARIABLES}
    transport = host.failover.transport if host.failover else host.transport
    if isinstance(transport, SshTransport):
        # Otherwise buildx logs in several times for each image, which a firewall may refuse.
        environment |= transport.docker_environment()
    # Attestations have the time of the build, so each build from the cache would be another image.
    environment["BUILDX_NO_DEFAULT_ATTESTATIONS"] = "1"
    secrets = []
    for number, secret in enumerate(source.build.options.get("secrets", ())):
        if "file" in secret:
            secrets.append(_secret_flag(secret["id"], f"src={secret['file']}"))
        else:
            variable = f"PYSWARM_BUILD_SECRET_{number}"
            environment[variable] = secret["content"]
            secrets.append(_secret_flag(secret["id"], f"env={variable}"))
    argv = ["docker", *endpoint_flags(host.endpoint), "buildx", "build", "--builder=default", "--load", *secrets]
    argv += [*(["--quiet"] if quiet else []), *flags(source), "--", source.build.options["context"]]
    inline = b"" if source.path else source.content
    output = subprocess.DEVNULL if quiet else sys.stderr
    if code := subprocess.run(argv, input=inline, stdout=output, env=environment, check=False).returncode:
        raise CliError(
            f"failed to build service {source.build.service}: docker buildx ended with exit code {code}"
        )


def endpoint_flags(endpoint: DaemonEndpoint) -> list[str]:
    """Returns the flags with which ``docker`` connects to the daemon at ``endpoint``."""
    url, tls, _ = endpoint
    if url.startswith("ssh://") and not parse_address(url).path:
        url = url.rstrip("/") + DEFAULT_SOCKET
    if tls is None:
        return [f"--host={url}"]
    mode = "--tlsverify" if tls.verify else "--tls"
    return [f"--host={url}", mode, f"--tlscacert={tls.ca}", f"--tlscert={tls.cert}", f"--tlskey={tls.key}"]


def flags(source: BuildSource) -> Iterator[str]:
    """Yields the flags of ``docker buildx build`` for a build, except the flags for secrets."""
    build, options = source.build, source.build.options
    yield f"--file={source.path or ('-' if source.content else options.get('dockerfile', 'Dockerfile'))}"
    for key, flag in _FLAGS.items():
        values = options.get(key, [])
        yield from (f"{flag}={value}" for value in (values if isinstance(values, list) else [values]))
    for flag, pairs in (
        ("--build-arg", build.args),
        ("--build-context", options.get("additional_contexts", {})),
        ("--label", options.get("labels", {})),
    ):
        yield from (f"{flag}={name}={value}" for name, value in pairs.items())
    yield from (f"--tag={tag}" for tag in build.tags)
    yield from (f"--add-host={entry}" for entry in build.extra_hosts)
    yield from (f"--ulimit={name}={soft}:{hard}" for name, soft, hard in build.ulimits)
    if options.get("privileged"):
        yield "--allow=security.insecure"


def _secret_flag(name: str, source: str) -> str:
    """Returns the ``--secret`` flag for one build secret. The value is quoted as CSV, because buildx reads it so
    and a path may have commas.
    """
    line = io.StringIO()
    csv.writer(line, lineterminator="").writerow([f"id={name}", source])
    return f"--secret={line.getvalue()}"
