"""Runs a module in a short-lived Python process, so that a large library takes memory only while it is used.

The request goes to standard input, as it has credentials. What the library prints may have them too, and is
dropped.
"""

import asyncio
import os
import ssl
import sys
from asyncio.subprocess import PIPE
from collections.abc import Callable
from typing import TypeVar

import msgspec

from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime.core_dumps import forbid_core_dumps
from pyswarm.common.security.private_cas import accept_private_cas
from pyswarm.common.system.programs import DETACHED, ProgramFailed, started

Request = TypeVar("Request")
Reply = TypeVar("Reply")

#: The variables that say how this host reaches other servers, in either case.
_INHERITED = ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "REQUESTS_CA_BUNDLE", "SSL_CERT_DIR", "SSL_CERT_FILE")


async def call_child(module: str, request: object, reply_type: type[Reply], *, timeout_s: float) -> Reply:
    """Runs ``module`` in a new Python process, sends it ``request``, and returns its reply. The module's main
    program must call ``serve``.

    Raises Unavailable if the process fails, or is killed after ``timeout_s``. The message has nothing of the
    request. Raises ProgramMissing if ``setpriv``, which starts the process, is not installed.
    """
    env = {name: value for name, value in os.environ.items() if name.upper() in _INHERITED}
    argv = (sys.executable, "-I", "-m", module)
    try:
        async with asyncio.timeout(timeout_s), started(argv, DETACHED, env=env, stdin=PIPE) as program:
            await program.write(msgspec.json.encode(request) + b"\n")
            output = await program.stdout.read()
    except TimeoutError:
        raise Unavailable(f"no answer in {timeout_s:g} s") from None
    except ProgramFailed as exc:
        raise Unavailable(f"the child process ended with exit code {exc.exit_code}") from None
    except OSError as exc:
        raise Unavailable(f"cannot start a child process: {exc.strerror}") from None
    reply, crash = msgspec.json.decode(output, type=tuple[msgspec.Raw, str])
    if crash:
        raise Unavailable(f"the child process failed with {crash}")
    return msgspec.json.decode(reply, type=reply_type)


def serve(request_type: type[Request], handle: Callable[[Request], object]) -> None:
    """Answers one request of ``call_child`` in the child process: reads it from standard input, calls ``handle``,
    and writes the reply to standard output.

    ``handle`` should put the failures that it expects into its reply, because the parent learns only the class of
    an exception.
    """
    forbid_core_dumps()
    accept_private_cas()
    # The library requests would trust only the public CAs that come with it, and not the system's.
    if system_cas := ssl.get_default_verify_paths().cafile:
        os.environ.setdefault("REQUESTS_CA_BUNDLE", system_cas)
    with os.fdopen(os.dup(sys.stdout.fileno()), "wb") as output:
        os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
        try:
            answer = handle(msgspec.json.decode(sys.stdin.buffer.readline(), type=request_type)), ""
        except Exception as exc:  # noqa: BLE001 - the boundary: its message may quote credentials
            answer = None, type(exc).__name__
        output.write(msgspec.json.encode(answer))
