"""The source keeps to two rules against closing a file descriptor twice. The second close would hit whichever file
another thread has opened meanwhile.

- No pipe is handed to the event loop, because uvloop closes the pipe's descriptor twice. Use `until_readable`.
- A descriptor is taken out of its attribute before it is closed, so that an error cannot leave the number behind
  for a later call: ``fd, self._fd = self._fd, -1``. Sockets and file objects do that by themselves.
"""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
PACKAGES = ("agent", "cli", "common", "daemon", "gateway", "manager", "overlay", "proto")
_SUSPECT = re.compile(r"connect_(read|write)_pipe|close[(,]\s*self\.")
_UNSAFE = re.compile(r"\S*\.connect_(read|write)_pipe\(|\S*\b(os|_?disk)\.close\(self\.|\S*\(os\.close, self\.")


def unsafe_calls(source: str) -> list[str]:
    if not _SUSPECT.search(source):
        return []
    calls = [ast.unparse(node) for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call)]
    return [call for call in calls if _UNSAFE.match(call)]


def test_no_call_can_close_a_descriptor_twice() -> None:
    paths = [path for package in PACKAGES for path in (ROOT / package).rglob("*.py")]
    assert ROOT / "overlay/ipv6/process.py" in paths
    found = {str(path.relative_to(ROOT)): unsafe_calls(path.read_text()) for path in paths}
    assert {path: calls for path, calls in found.items() if calls} == {}


@pytest.mark.parametrize(
    ("call", "is_safe"),
    [
        ("asyncio.get_running_loop().connect_read_pipe(make, child.stdout)", False),
        ("loop.connect_write_pipe(make, pipe)", False),
        ("os.close(self._watched[1])", False),
        ("self._disk.close(self._fd)", False),
        ("undo.callback(os.close, self._fd)", False),
        ("os.close(fd)", True),
        ("self._sessions.close(self._name)", True),
    ],
)
def test_the_rules_tell_safe_calls_from_unsafe_calls(call: str, is_safe: bool) -> None:
    assert unsafe_calls(call) == ([] if is_safe else [call])
