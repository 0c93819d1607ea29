"""Which secrets and configs a container gets as files, and where. Pure."""

import posixpath
from typing import Literal

import msgspec

from pyswarm.common.docker.file_limits import MAX_NAME_BYTES, MAX_PATH_BYTES, SECRETS_FOLDER
from pyswarm.common.text import has_control_characters
from pyswarm.common.types import Config, ContainerSpec, FileTarget, Secret

FileKind = Literal["secret", "config"]
#: Kind and id of a secret or config.
FileKey = tuple[FileKind, str]


def key_of(obj: Secret | Config) -> FileKey:
    """The key by which tasks refer to a secret or config."""
    return ("secret" if isinstance(obj, Secret) else "config", obj.id)


class FileUse(msgspec.Struct, frozen=True):
    """A secret or config that a container uses; ``name`` is the user's name for it."""

    kind: FileKind
    id: str
    name: str
    file: FileTarget

    @property
    def key(self) -> FileKey:
        """The key of the secret or config."""
        return self.kind, self.id

    @property
    def path(self) -> str:
        """Where the container finds the file, absolute. Raises ValueError, with a reason for people."""
        return container_path(self.kind, self.file.name)


def file_uses(spec: ContainerSpec) -> tuple[FileUse, ...]:
    """All secrets and configs of a container, secrets first."""
    secrets = (FileUse("secret", ref.secret_id, ref.secret_name, ref.file) for ref in spec.secrets)
    configs = (FileUse("config", ref.config_id, ref.config_name, ref.file) for ref in spec.configs)
    return (*secrets, *configs)


def file_keys(spec: ContainerSpec) -> frozenset[FileKey]:
    """Which secrets and configs a container needs."""
    if not spec.secrets and not spec.configs:
        return frozenset()
    return frozenset(use.key for use in file_uses(spec))


def container_path(kind: FileKind, target: str) -> str:
    """The absolute path of a target: relative ones lie below /run/secrets for a secret, below / for a config.

    Raises ValueError for one that names no file, or that could lead elsewhere.
    """
    if has_control_characters(target):
        raise ValueError("it has characters that cannot be shown")
    if ".." in target.split("/"):
        raise ValueError('".." is not allowed in it')
    if target.endswith(("/", "/.")):
        raise ValueError("it names a directory, not a file")
    folder = SECRETS_FOLDER if kind == "secret" else "/"
    path = posixpath.normpath(posixpath.join(folder, target))
    # POSIX lets normpath() keep two slashes at the beginning.
    path = "/" + path.lstrip("/")
    if path in ("/", SECRETS_FOLDER):
        raise ValueError("it names a directory, not a file")
    names = path.encode().split(b"/")
    if len(path.encode()) > MAX_PATH_BYTES or any(len(name) > MAX_NAME_BYTES for name in names):
        raise ValueError(f"it is too long: {MAX_PATH_BYTES} bytes at most, {MAX_NAME_BYTES} for each name in it")
    return path
