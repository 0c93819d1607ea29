"""Errors that end a command, with one line on stderr and an exit code."""

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from http import HTTPStatus

from pyswarm.common.causes import ErrorCause
from pyswarm.common.error_length import with_short_quotes
from pyswarm.common.text import escaped


class CliError(Exception):
    """The base of all errors that end a command. The message is printed after ``prefix``, and the process exits
    with ``exit_code``.
    """

    prefix = "Error: "
    exit_code = 1

    def __init__(self, message: str = "") -> None:
        # Messages quote what users wrote, which may be long and have line ends.
        super().__init__(with_short_quotes(escaped(message, keep="\t")))


class UsageError(CliError):
    """The command line is wrong."""

    exit_code = 2


class DaemonError(CliError):
    """The daemon has answered with an error, whose text is shown after "Error response from daemon: ". ``status``
    is the HTTP status. ``code`` is the error's kind from ``common.errors``, such as ``failed_precondition``, or
    empty if the daemon has sent none. ``causes`` say what the text says beyond that.
    """

    prefix = "Error response from daemon: "

    def __init__(self, status: int, message: str, code: str = "", causes: Collection[ErrorCause] = ()) -> None:
        super().__init__(message)
        self.causes = causes
        self.status = status
        self.code = code


class Unsupported(DaemonError):
    """The manager, or another host that the request needs, runs a release that is too old for the request.

    The status is 501 whatever the daemon sent, so that no caller takes an unknown route for a missing object.
    """

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(HTTPStatus.NOT_IMPLEMENTED, message, code)


class StackRefused(CliError):
    """The managers would refuse a part of a stack. ``holder`` names the service that has a port or an address
    which that part needs, if that is the reason.
    """

    def __init__(self, message: str, holder: str) -> None:
        super().__init__(message)
        self.holder = holder


class NoDaemon(CliError):
    """The daemon cannot be reached, or the connection to it has broken."""

    prefix = ""


class NoAnswer(NoDaemon):
    """The daemon accepted a request, but has not answered in time."""


class NotPyswarm(CliError):
    """Something other than pyswarm answers on the socket, mostly a plain Docker Engine."""


class ReportedError(CliError):
    """Ends a command with a failing exit code and no message, because its errors or findings were printed
    already.
    """

    prefix = ""


class RemoteExit(ReportedError):
    """Ends the command, without a message, with a given exit code. That is usually the exit code of a process in a
    container, or else 128 plus the number of a signal that has interrupted the command.
    """

    def __init__(self, exit_code: int) -> None:
        super().__init__()
        self.exit_code = exit_code


def with_advice(error: Exception, advice: str) -> str:
    """Returns the message of ``error`` as a sentence, followed by ``advice``."""
    return f"{str(error).rstrip('.')}. {advice}"


def not_supported(what: str) -> CliError:
    """Returns the error which says that pyswarm does not support ``what``, such as one of Docker's options."""
    return CliError(f"{what} is not supported by this version of pyswarm")


class Detached(Exception):
    """The user has pressed Ctrl-C while the command waited for work that continues without it, such as a backup or
    a rolling update. The command exits with 130, as the result of that work is not known.
    """


@contextmanager
def ignoring_status(*statuses: HTTPStatus) -> Iterator[None]:
    """Ignores a DaemonError with one of these statuses, such as an answer that there is nothing to remove."""
    try:
        yield
    except DaemonError as exc:
        if exc.status not in statuses:
            raise
