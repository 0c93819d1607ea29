"""Takes the first backup of a project that the swarm has just taken over from Docker Compose."""

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.project_data.requests import ask, operation
from pyswarm.cli.shared.errors import CliError, Detached, NoDaemon
from pyswarm.cli.shared.messages import warn_last
from pyswarm.cli.shared.output import emit
from pyswarm.cli.tasks.progress.operation import wait_ended
from pyswarm.common.text import escaped


def back_up(client: Client, project: str) -> None:
    """Backs up the data of a project that was just taken over from Docker Compose, and warns of the data that has
    got no backup.

    The project runs by now, so a failed backup and Ctrl-C only cause a warning, and the move-in still finishes.
    NoDaemon, for a daemon that cannot be reached, is raised.
    """
    try:
        problems = _try_backup(client, project)
    except NoDaemon:
        raise
    except CliError as exc:
        problems = [str(exc)]
    except (Detached, KeyboardInterrupt):
        client.close()  # The connection may be in the middle of a request.
        problems = ["'pyswarm operation ls' shows the backup, which goes on"]
    warn_last([escaped(f"not all data is backed up yet: {problem}") for problem in problems])


def _try_backup(client: Client, project: str) -> list[str]:
    """Backs up the data that has a backup schedule, or all data if none has, and returns a text for each problem.

    The managers leave out large data, such as a media library.
    """
    answer = ask(client, project, "backup", {"IsForDeployment": True}, gives_up=True)
    if not any(answer.get(key) for key in ("Parts", "LeftOut", "Operations")):
        answer = ask(client, project, "first-backup", None, gives_up=True)
    problems = [f"{part['Volume']}: {part['Reason']}" for part in answer.get("LeftOut", ())]
    if awaited := answer.get("WaitsFor"):
        problems.append(f"the {awaited} is still in progress")
    operation_ids = answer.get("Operations", ())
    if operation_ids:
        emit("Backing up the data")
    for operation_id in operation_ids:
        ended = wait_ended(client, operation(client, operation_id))
        if ended["State"] != "completed":
            problems.append(ended["Error"] or f"the backup of {ended['Name']} was cancelled")
    return problems
