"""Chooses the daemon that a command talks to. The first of these that is set decides:

1. The flag ``--context`` or ``--host``.
2. The variable ``PYSWARM_HOST``, ``DOCKER_HOST`` or ``DOCKER_CONTEXT``, in this order.
3. The context that ``pyswarm context use`` has selected.
4. This host's socket, if ``/run/pyswarm`` or ``/var/lib/pyswarm`` exists on this host.
5. Docker's current context.

If none is set, this host's socket is used. The context ``default`` stands for the host that ``PYSWARM_HOST`` or
``DOCKER_HOST`` names, or else for this host's socket.
"""

import os
from collections.abc import Mapping
from typing import Any

from pyswarm.cli.api.endpoint import (
    DAEMON_DATA_DIRECTORY,
    DEFAULT_CONTEXT,
    DEFAULT_HOST,
    DEFAULT_SOCKET,
    DaemonEndpoint,
    TlsFiles,
    docker_directory,
    used_context,
)
from pyswarm.cli.shared.errors import UsageError
from pyswarm.cli.shared.input_files import is_visible

_TLS_FILE_FLAGS = ("tlscacert", "tlscert", "tlskey")


def chosen_endpoint(flags: Mapping[str, Any]) -> DaemonEndpoint:
    """Returns the address and TLS files of the daemon that the command is to talk to. ``flags`` are the global
    options of ``pyswarm``. Raises UsageError for conflicting flags, and CliError if the chosen Docker context
    cannot be loaded.
    """
    name = chosen_context(flags)
    if name == DEFAULT_CONTEXT:
        return default_endpoint(flags)
    if any(map(flags.get, _TLS_FILE_FLAGS)):
        raise UsageError(f"context {name} has its own TLS files: use --host with --tlscacert, --tlscert, --tlskey")
    from pyswarm.cli.api.context_store import load_context

    return load_context(name).endpoint


def chosen_context(flags: Mapping[str, Any]) -> str:
    """Returns the name of the Docker context that the command is to use, without checking that it exists.
    ``flags`` are the global options of ``pyswarm``.

    The name is ``default`` if ``--host`` or a variable names a host and ``--context`` is not given, or if the
    choice falls on this host's socket. Raises UsageError if both flags are given.
    """
    if flags.get("context"):
        if flags.get("host"):
            raise UsageError("conflicting options: cannot specify both --host and --context")
        return str(flags["context"])
    if _named_host(flags):
        return DEFAULT_CONTEXT
    if name := os.environ.get("DOCKER_CONTEXT") or used_context():
        return name
    # These directories outlast the socket. While the daemon is stopped, commands must not go to another swarm.
    if is_visible(os.path.dirname(DEFAULT_SOCKET)) or is_visible(DAEMON_DATA_DIRECTORY):
        return DEFAULT_CONTEXT
    from pyswarm.cli.api.context_store import dockers_current_context

    return dockers_current_context() or DEFAULT_CONTEXT


def default_endpoint(flags: Mapping[str, Any]) -> DaemonEndpoint:
    """Returns the daemon's URL and TLS files for the Docker context ``default``. The URL is the one that
    ``--host``, ``PYSWARM_HOST`` or ``DOCKER_HOST`` names, or else that of pyswarmd's socket on this host.
    """
    url = _named_host(flags) or DEFAULT_HOST
    if "://" not in url and "/" not in url:
        url = f"tcp://{url}"
    return DaemonEndpoint(url, _tls_files(flags) if url.startswith("tcp://") else None)


def _named_host(flags: Mapping[str, Any]) -> str:
    """Returns the host that ``--host``, ``PYSWARM_HOST`` or ``DOCKER_HOST`` names; empty if none is set."""
    return str(flags.get("host") or os.environ.get("PYSWARM_HOST") or os.environ.get("DOCKER_HOST", "")).strip()


def _tls_files(flags: Mapping[str, Any]) -> TlsFiles | None:
    """Returns the TLS files that the flags and Docker's variables select, or None if TLS is not to be used. Any
    non-empty TLS variable and any TLS flag but ``--tls=false`` turns TLS on, and only ``--tlsverify=false`` turns
    verification off.
    """
    given = [flags.get(name) for name in _TLS_FILE_FLAGS]
    variables = map(os.environ.get, ("DOCKER_TLS_VERIFY", "DOCKER_TLS", "DOCKER_CERT_PATH"))
    verify = flags.get("tlsverify")
    if not (verify is not None or flags.get("tls") or any(given) or any(variables)):
        return None
    directory = os.environ.get("DOCKER_CERT_PATH") or docker_directory()
    ca, cert, key = (
        os.path.expanduser(path or os.path.join(directory, name))
        for path, name in zip(given, ("ca.pem", "cert.pem", "key.pem"), strict=True)
    )
    return TlsFiles("", cert, key, verify=False) if verify is False else TlsFiles(ca, cert, key)
