"""Builds the archive for a bug report that ``pyswarm support`` writes. The content of each file first passes
through a ``Redactor``, which removes the credentials and other private values that it recognizes.
"""

import io
import json
import re
import tarfile
import time
from typing import Any

from pyswarm.cli.commands.support.redaction import Redactor


class Archive:
    """Builds a gzipped tar archive in memory, with all files redacted and below the directory ``root``."""

    def __init__(self, root: str, redactor: Redactor) -> None:
        self._root = root
        self._redactor = redactor
        self._hosts: set[str] = set()
        self._buffer = io.BytesIO()
        self._tar = tarfile.open(fileobj=self._buffer, mode="w:gz", compresslevel=6)  # noqa: SIM115 - see finish

    def add_answer(self, name: str, answer: Any) -> None:
        """Adds an answer of the API, redacted, as the file ``swarm/NAME.json``."""
        text = json.dumps(self._redactor.answer(name, answer), indent=1, ensure_ascii=False)
        self._add(f"swarm/{name}.json", f"{text}\n")

    def add_text(self, path: str, text: str) -> None:
        """Adds a log or other text, redacted, as the file ``path``."""
        self._add(path, self._redactor.text(text))

    def add_host(self, hostname: str, files: dict[str, str]) -> None:
        """Adds a host's files, redacted, in a directory named after the host. The name is sanitized and made
        unique, because a host chooses its own name, which may look like a path or equal another's.
        """
        directory = re.sub(r"^\.|[^A-Za-z0-9._-]", "_", hostname[:64])
        while directory in self._hosts:
            directory += "_"
        self._hosts.add(directory)
        for name, text in files.items():
            self.add_text(f"hosts/{directory}/{name}", text)

    def finish(self) -> bytes:
        """Closes the archive, and returns its bytes."""
        self._tar.close()
        return self._buffer.getvalue()

    def _add(self, path: str, text: str) -> None:
        data = text.encode(errors="replace")
        entry = tarfile.TarInfo(f"{self._root}/{path}")
        entry.size, entry.mtime = len(data), int(time.time())
        self._tar.addfile(entry, io.BytesIO(data))
