"""Reads the contents of a stack's secrets and configs."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from pyswarm.cli.composefile.convert.stack import FileObject, Stack
from pyswarm.cli.composefile.syntax.value import ComposeError, Value, position_of
from pyswarm.cli.shared.input_files import MIB, InputTooLarge, read_file
from pyswarm.common.docker.file_limits import max_bytes, wrong_size

if TYPE_CHECKING:  # the swarm's types take long to import
    from pyswarm.common.docker.secrets_configs import FileKind

#: The limit for all secrets and configs of a stack together. All are in memory at once, and thousands may name the
#: same file.
MAX_CONTENTS_BYTES = 128 * MIB


def read_contents(stack: Stack, files: list[Value]) -> Iterator[tuple["FileKind", FileObject, bytes]]:
    """Yields the kind (``secret`` or ``config``), the definition and the content of each secret and config of the
    stack that is not external. ``files`` are the parsed stack files, for the positions in errors. Raises
    ComposeError.
    """
    objects: dict[FileKind, list[FileObject]] = {"secret": stack.secrets, "config": stack.configs}
    total_bytes = 0
    for kind, of_kind in objects.items():
        for file_object in of_kind:
            keys = (f"{kind}s", file_object.key, "file") if file_object.path else (f"{kind}s", file_object.key)
            where, path = position_of(files, *keys), ".".join(keys)
            try:
                data = _read(kind, file_object.path) if file_object.path else _given(kind, file_object.data)
            except ValueError as exc:
                raise ComposeError(where, path, str(exc)) from exc
            total_bytes += len(data)
            if total_bytes > MAX_CONTENTS_BYTES:
                limit = f"{MAX_CONTENTS_BYTES // MIB} MiB"
                raise ComposeError(where, path, f"the stack's secrets and configs exceed the limit of {limit}")
            yield kind, file_object, data


def _read(kind: str, path: str) -> bytes:
    """Returns the content of a secret's or config's file. Raises ValueError if it is unreadable, empty or too
    large.
    """
    try:
        data = read_file(path, max_bytes(kind))
    except InputTooLarge as exc:
        raise ValueError(f"{path}: {wrong_size(kind)}") from exc
    except OSError as exc:
        raise ValueError(f"cannot read {path}: {exc.strerror}") from exc
    if not data:
        raise ValueError(f"{path} is empty")
    return data


def _given(kind: str, data: bytes) -> bytes:
    """Returns content that the Compose file gives directly or through a variable. Raises ValueError if it is empty
    or too large.
    """
    if not data:
        raise ValueError(f"a {kind} cannot be empty: set its variable in the environment or in .env")
    if len(data) > max_bytes(kind):
        raise ValueError(wrong_size(kind))
    return data
