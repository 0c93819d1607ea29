"""A short-lived Python process that gets its request on standard input."""

import sys
from pathlib import Path

import pytest

from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime.python_child import call_child

MODULE = """
import os, sys, threading
from pyswarm.common.runtime.python_child import serve

def handle(request):
    print("a library that prints", request)
    if request["do"] == "hang":
        threading.Event().wait()
    if request["do"] == "raise":
        raise ValueError(request["password"])
    if request["do"] == "die":
        os._exit(3)
    return [request["password"], " ".join([*sys.argv, *os.environ.values()])]

serve(dict[str, str], handle)
"""


@pytest.fixture(autouse=True)
def python_with_module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An isolated Python finds only installed modules."""
    (tmp_path / "module.py").write_text(MODULE)
    python = tmp_path / "python"
    python.write_text(f"#!/bin/sh\nexec {sys.executable} -I {tmp_path}/module.py\n")
    python.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(python))


async def test_the_request_is_in_no_argument_or_variable() -> None:
    password, visible = await call_child("module", {"do": "", "password": "s3cr\net"}, list[str], timeout_s=60)

    assert password == "s3cr\net"
    assert "s3cr" not in visible


@pytest.mark.parametrize(
    ("action", "timeout_s", "message"),
    [
        ("hang", 0.5, "no answer in 0.5 s"),
        ("raise", 60, "the child process failed with ValueError"),
        ("die", 60, "the child process ended with exit code 3"),
    ],
)
async def test_a_failure_quotes_nothing_of_the_request(action: str, timeout_s: float, message: str) -> None:
    with pytest.raises(Unavailable) as raised:
        await call_child("module", {"do": action, "password": "s3cret"}, list[str], timeout_s=timeout_s)

    assert str(raised.value) == message
