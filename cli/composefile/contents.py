"""Reads the files of a stack's secrets and configs."""

from collections.abc import Iterator

from pyswarm.cli.composefile.convert import FileObject, Stack
from pyswarm.cli.composefile.value import ComposeError, Value, position_of
from pyswarm.cli.shared.input_files import MIB, TooLarge, read_file
from pyswarm.common.docker.secrets_configs import FileKind, max_bytes, wrong_size

#: All are in memory at once, and thousands may name the same file.
MAX_CONTENTS_BYTES = 128 * MIB


def read_contents(stack: Stack, files: list[Value]) -> Iterator[tuple[FileKind, FileObject, bytes]]:
    """Each secret and config with its content; ``files`` are the stack's. Raises ComposeError."""
    objects: dict[FileKind, list[FileObject]] = {"secret": stack.secrets, "config": stack.configs}
    total_bytes = 0
    for kind, of_kind in objects.items():
        for one in of_kind:
            where, path = position_of(files, f"{kind}s", one.key, "file"), f"{kind}s.{one.key}.file"
            try:
                data = read_file(one.path, max_bytes(kind))
            except TooLarge as exc:
                raise ComposeError(where, path, f"{one.path}: {wrong_size(kind)}") from exc
            except OSError as exc:
                raise ComposeError(where, path, f"cannot read {one.path}: {exc.strerror}") from exc
            if not data:
                raise ComposeError(where, path, f"{one.path} is empty")
            total_bytes += len(data)
            if total_bytes > MAX_CONTENTS_BYTES:
                limit = f"{MAX_CONTENTS_BYTES // MIB} MiB"
                raise ComposeError(where, path, f"the stack's secrets and configs exceed the limit of {limit}")
            yield kind, one, data
