"""Reads and writes Docker contexts in the Docker client's own files, so that ``pyswarm`` and ``docker`` share
them.

The list of the managers of a context's swarm is stored in the context's ``Metadata``, where Docker preserves
fields that it does not know.
"""

import fcntl
import hashlib
import json
import os
import re
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from pyswarm.cli.api.endpoint import (
    DEFAULT_CONTEXT,
    DaemonEndpoint,
    KnownManager,
    KnownSwarm,
    TlsFiles,
    docker_directory,
)
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.input_files import MAX_CREDENTIAL_BYTES, MAX_SETTINGS_BYTES, is_visible, read_file
from pyswarm.common.system import strict_path
from pyswarm.common.system.text_files import text_of

_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.+-]+")
_TLS_NAMES = ("ca.pem", "cert.pem", "key.pem")
_SWARM_KEY = "pyswarm"


class StoredContext(NamedTuple):
    """A Docker context as it is stored on disk: its endpoint (name, URL and TLS files), its description, and the
    id and managers of its swarm as far as commands have learned them.

    The endpoint's URL is that of the context's *own host*, the host with which the context was created. That host
    stays in the file when pyswarm switches to another manager, because ``docker`` uses it too, and commands for
    one Docker Engine must not go to another.
    """

    endpoint: DaemonEndpoint
    description: str = ""
    swarm: KnownSwarm = KnownSwarm()

    def metadata(self) -> dict[str, Any]:
        """Returns the ``Metadata`` field of the Docker context's file: the description and, once they are known,
        the id and the managers of the context's swarm.
        """
        found: dict[str, Any] = {"Description": self.description} if self.description else {}
        if self.swarm.id:
            found[_SWARM_KEY] = {
                "SwarmID": self.swarm.id,
                "OwnHost": self.endpoint.url,
                "OwnNodeID": self.swarm.own_node_id,
                "CurrentHost": self.swarm.current,
                "Managers": [
                    {"Host": url, "NodeID": node_id, "Hostname": hostname}
                    for url, node_id, hostname in self.swarm.managers
                ],
            }
        return found


def dockers_current_context() -> str:
    """Returns the name of the context that ``docker context use`` has selected; empty if there is none."""
    path = Path(docker_directory(), "config.json")
    return str(_read(path).get("currentContext") or "") if is_visible(path) else ""


def load_context(name: str) -> StoredContext:
    """Reads the context of this name from disk. Raises CliError if there is no such context, or if its file is
    damaged.
    """
    return _parse(_existing_meta_path(name))


def all_contexts() -> tuple[list[StoredContext], list[str]]:
    """Returns the stored contexts sorted by name, and an error message for each context that cannot be read."""
    found, errors = [], []
    directory = Path(docker_directory(), "contexts", "meta")
    if not is_visible(directory):
        return [], []
    for folder in strict_path.children(directory):
        try:
            if is_visible(path := folder / "meta.json"):
                found.append(_parse(path))
        except CliError as exc:
            errors.append(str(exc))
    return sorted(found, key=lambda context: context.endpoint.context), errors


def check_context_name(name: str) -> None:
    """Raises CliError if the name is reserved or is not valid for a context."""
    if name == DEFAULT_CONTEXT:
        raise CliError(f'"{name}" is a reserved context name')
    if not _NAME.fullmatch(name):
        raise CliError(f'context name "{name}" is invalid, names are validated against regexp "^{_NAME.pattern}$"')


def create_context(context: StoredContext) -> None:
    """Stores a new context, with copies of its TLS files."""
    # Imported here, because this import takes longer than everything else that a command with a context needs.
    from pyswarm.common.system.durable import write_durably

    _, tls, name = context.endpoint
    check_context_name(name)
    path = _directory("meta", name) / "meta.json"
    if is_visible(path):
        raise CliError(f'context "{name}" already exists')
    tls = tls or TlsFiles()
    meta = {
        "Name": name,
        "Metadata": context.metadata(),
        "Endpoints": {"docker": {"Host": context.endpoint.url, "SkipTLSVerify": not tls.verify}},
    }
    copies = _directory("tls", name) / "docker"
    try:
        _delete(name)  # An interrupted attempt may have left files.
        for source, target in zip((tls.ca, tls.cert, tls.key), _TLS_NAMES, strict=True):
            if source:
                copies.mkdir(mode=0o700, parents=True, exist_ok=True)
                write_durably(copies / target, read_file(source, MAX_CREDENTIAL_BYTES))
        path.parent.mkdir(parents=True)
        write_durably(path, json.dumps(meta).encode(), 0o644)
    except OSError as exc:
        with suppress(OSError):
            _delete(name)
        raise CliError(f'cannot store the context "{name}" in {docker_directory()}: {exc.strerror}') from exc


def store_swarm(endpoint: DaemonEndpoint, swarm: KnownSwarm) -> None:
    """Writes ``swarm``, a swarm's id and managers, into the file of the Docker context that ``endpoint`` names.
    Does nothing if the context's URL is no longer that of ``endpoint``. Raises CliError if the file cannot be read
    or written.
    """
    from pyswarm.common.system.durable import write_durably

    path = _existing_meta_path(endpoint.context)
    try:
        directory = os.open(path.parent, os.O_RDONLY)
        try:
            # Several commands may run at once, and all write through the same temporary file.
            fcntl.flock(directory, fcntl.LOCK_EX)
            context, meta = _parse(path)._replace(swarm=swarm), _read(path)
            if context.endpoint.url == endpoint.url:
                others = {key: value for key, value in _metadata(meta).items() if key != _SWARM_KEY}
                meta["Metadata"] = {**others, **context.metadata()}
                write_durably(path, json.dumps(meta).encode(), 0o644)
        finally:
            os.close(directory)
    except OSError as exc:
        raise CliError(f"cannot write {path}: {exc.strerror}") from exc


def remove_context(name: str) -> None:
    """Removes a context with its TLS files."""
    _existing_meta_path(name)
    try:
        _delete(name)
    except OSError as exc:
        raise CliError(f"cannot remove {exc.filename}: {exc.strerror}") from exc


def _delete(name: str) -> None:
    for kind in ("meta", "tls"):
        with suppress(FileNotFoundError):
            shutil.rmtree(_directory(kind, name))


def _directory(kind: str, name: str) -> Path:
    return Path(docker_directory(), "contexts", kind, hashlib.sha256(os.fsencode(name)).hexdigest())


def _existing_meta_path(name: str) -> Path:
    """Returns the path of a context's ``meta.json``. Raises CliError if the context does not exist."""
    path = _directory("meta", name) / "meta.json"
    if not is_visible(path):
        raise CliError(f"context \"{name}\" does not exist: 'pyswarm context ls' lists the contexts")
    return path


def _parse(path: Path) -> StoredContext:
    match meta := _read(path):
        case {"Name": str(name), "Endpoints": {"docker": {"Host": str(url)} as docker}}:
            paths = [_directory("tls", name) / "docker" / file_name for file_name in _TLS_NAMES]
            try:
                # Without its files, the context would trust other CAs, or use no TLS at all.
                ca, cert, key = (str(file) if strict_path.exists(file) else "" for file in paths)
            except OSError as exc:
                raise CliError(f"cannot read {exc.filename}: {exc.strerror}") from exc
            tls = TlsFiles(ca, cert, key, verify=docker.get("SkipTLSVerify") is not True)
            about = _metadata(meta)
            endpoint = DaemonEndpoint(url, None if tls == TlsFiles() else tls, name)
            return StoredContext(
                endpoint, str(about.get("Description", "")), _known_swarm(about.get(_SWARM_KEY), url)
            )
    raise CliError(f"{path} is not a context with a Docker endpoint: remove the context, and create it again")


def _metadata(meta: dict[str, Any]) -> dict[str, Any]:
    about = meta.get("Metadata")
    return about if isinstance(about, dict) else {}


def _known_swarm(stored: Any, own_url: str) -> KnownSwarm:
    """Parses the swarm's id and managers that pyswarm has stored in a Docker context's metadata. Returns an empty
    KnownSwarm if the data is unreadable, or was stored when the context's URL was not ``own_url``. Unreadable
    managers are skipped, as the next command learns them again.
    """
    match stored:
        case {
            "SwarmID": str(swarm_id),
            "OwnHost": str(url),
            "OwnNodeID": str(own_id),
            "CurrentHost": str(current),
        }:
            # The two URLs differ after 'docker context update', which may have named another swarm.
            if url == own_url:
                return KnownSwarm(swarm_id, own_id, current, _known_managers(stored.get("Managers")))
    return KnownSwarm()


def _known_managers(entries: Any) -> tuple[KnownManager, ...]:
    """Parses the list of a swarm's managers in a Docker context's metadata, and skips the unreadable entries."""
    if not isinstance(entries, list):
        return ()
    managers = []
    for entry in entries:
        match entry:
            case {"Host": str(url), "NodeID": str(node_id), "Hostname": str(hostname)}:
                managers.append(KnownManager(url, node_id, hostname))
    return tuple(managers)


def _read(path: Path) -> dict[str, Any]:
    """Reads a file that holds a JSON object. An empty file counts as an empty object. Raises CliError."""
    try:
        found = json.loads(text_of(read_file(path, MAX_SETTINGS_BYTES)).strip() or "{}")
    except OSError as exc:
        raise CliError(f"cannot read {path}: {exc.strerror}") from exc
    except (ValueError, RecursionError) as exc:
        raise CliError(f"cannot read {path}: it is not valid JSON: {exc}") from exc
    if not isinstance(found, dict):
        raise CliError(f"cannot read {path}: it is not a JSON object")
    return found
