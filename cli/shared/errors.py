"""Errors that end a command, with one line on stderr and an exit code."""

from http import HTTPStatus

from pyswarm.common.text import escaped


class CliError(Exception):
    """An error that the command itself found. Usage errors exit with 2, others with 1."""

    prefix = "Error: "
    exit_code = 1

    def __init__(self, message: str = "") -> None:
        # Messages quote what users wrote, which may have line ends.
        super().__init__(escaped(message, keep="\t"))


class UsageError(CliError):
    """The command line is wrong."""

    exit_code = 2


class DaemonError(CliError):
    """The daemon answered with an error, whose text is shown unchanged. ``code`` is its kind (``common.errors``),
    or empty if the daemon sent none."""

    prefix = "Error response from daemon: "

    def __init__(self, status: int, message: str, code: str = "") -> None:
        super().__init__(message)
        self.status = status
        self.code = code


class Unsupported(DaemonError):
    """The manager, or another host that the request needs, runs a release that is too old for the request.

    The status is 501 whatever the daemon sent, so that no caller takes an unknown route for a missing object.
    """

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(HTTPStatus.NOT_IMPLEMENTED, message, code)


class NoDaemon(CliError):
    """Nothing answers on the socket."""

    prefix = ""


class NoAnswer(NoDaemon):
    """The daemon accepted a request, but has not answered in time."""


class NotPyswarm(CliError):
    """Something other than pyswarm answers on the socket, mostly a plain Docker Engine."""


class ReportedError(CliError):
    """Every error was printed already; only the exit code is left."""

    prefix = ""


class RemoteExit(ReportedError):
    """A command that ran elsewhere has ended with this exit code, which becomes our own."""

    def __init__(self, exit_code: int) -> None:
        super().__init__()
        self.exit_code = exit_code


def not_supported(what: str) -> CliError:
    """The error for an option that Docker has and this version does not: refused by name, never ignored."""
    return CliError(f"{what} is not supported by this version of pyswarm")


class Detached(Exception):
    """Ctrl-C has ended the wait for an operation, which goes on. The command exits with 130, as its result is not
    known."""
