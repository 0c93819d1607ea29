"""Which secrets and configs a container gets as files, and where. Pure."""

import posixpath
from typing import Literal

import msgspec

from pyswarm.common.docker.file_limits import MAX_NAME_BYTES, MAX_PATH_BYTES, SECRETS_FOLDER
from pyswarm.common.text import has_control_characters
from pyswarm.common.types import Config, ConfigSpec, ContainerSpec, FileTarget, Secret, SecretSpec

FileKind = Literal["secret", "config"]
#: Kind and id of a secret or config.
FileKey = tuple[FileKind, str]


def kind_of_file(spec: SecretSpec | ConfigSpec) -> FileKind:
    """Returns whether the spec is that of a secret or of a config."""
    return "secret" if isinstance(spec, SecretSpec) else "config"


def key_of(obj: Secret | Config) -> FileKey:
    """Returns the kind and the ID of a secret or config, by which tasks refer to it."""
    return ("secret" if isinstance(obj, Secret) else "config", obj.id)


class FileUse(msgspec.Struct, frozen=True):
    """A secret or config that a container uses; ``name`` is the user's name for it."""

    kind: FileKind
    id: str
    name: str
    file: FileTarget

    @property
    def key(self) -> FileKey:
        """The kind and the ID of the secret or config."""
        return self.kind, self.id

    @property
    def path(self) -> str:
        """The absolute path of the file in the container. Raises ValueError, with a reason for people, if the
        target is invalid.
        """
        return container_path(self.kind, self.file.name)


def file_uses(spec: ContainerSpec) -> tuple[FileUse, ...]:
    """Returns all secrets and configs that a container uses, the secrets first."""
    secrets = (FileUse("secret", ref.secret_id, ref.secret_name, ref.file) for ref in spec.secrets)
    configs = (FileUse("config", ref.config_id, ref.config_name, ref.file) for ref in spec.configs)
    return (*secrets, *configs)


def file_keys(spec: ContainerSpec) -> frozenset[FileKey]:
    """Returns the kind and the ID of each secret and config that a container uses."""
    if not spec.secrets and not spec.configs:
        return frozenset()
    return frozenset(use.key for use in file_uses(spec))


def container_path(kind: FileKind, target: str) -> str:
    """Returns the absolute path in a container for the target of a secret or config.

    A relative target lies below /run/secrets for a secret, and below / for a config. Raises ValueError for a
    target that names no file, is too long, or has ``..`` or control characters.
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
