"""A real ntfy server with its default limits, on loopback."""

import json
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from support.conda_forge import program
from support.env import wait_until
from support.etcd_lab import free_port


class Ntfy:
    """An ntfy server on a free loopback port, which runs only within ``running``."""

    def __init__(self) -> None:
        self._addr = f"127.0.0.1:{free_port('127.0.0.1')}"

    def url(self, topic: str = "ops") -> str:
        """Returns the notification URL for a topic on this server."""
        return f"ntfy://{self._addr}/{topic}"

    def messages(self, topic: str = "ops") -> list[dict[str, Any]]:
        """Returns what a subscriber of the topic gets, the oldest first."""
        with urllib.request.urlopen(f"http://{self._addr}/{topic}/json?poll=1", timeout=30) as response:
            return [json.loads(line) for line in response]

    @contextmanager
    def running(self, *options: str) -> Iterator[None]:
        """Runs the server with further options of ``ntfy serve``."""
        command = [str(program("ntfy")), "serve", "--config", "/dev/null", "--listen-http", self._addr, *options]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
            try:
                wait_until(self._is_up, 30, "ntfy answers")
                yield
            finally:
                server.kill()

    def _is_up(self) -> bool:
        try:
            urllib.request.urlopen(f"http://{self._addr}/v1/health", timeout=30).close()
        except OSError:
            return False
        return True
