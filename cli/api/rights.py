"""Fits the messages that the client writes itself to what its user may run."""

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.security.command_rights import ADMIN, Rights


def rights_of(client: Client) -> Rights:
    """Returns the rights of the client's user. Only a caller over TCP can be a user with limits. If the daemon
    does not say who the caller is, no limit is assumed.
    """
    if not client.host.endpoint.url.startswith("tcp://"):
        return ADMIN
    try:
        caller = client.get("/pyswarm/whoami")
    except CliError:
        return ADMIN
    return Rights(caller["Role"], caller["Allowed"])


def reword_error(client: Client, error: CliError) -> None:
    """Changes an error's message so that it leaves to an admin the commands that the user may not run. The daemon
    is asked only if the message has a command that some user may not run.
    """
    if Rights("viewer").reworded(str(error)) != str(error):
        error.args = (rights_of(client).reworded(str(error)),)
