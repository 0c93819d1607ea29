"""The first backup of a project that has moved in."""

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.project_data.requests import ask, operation
from pyswarm.cli.shared.errors import CliError, Detached, NoDaemon
from pyswarm.cli.shared.output import emit, warn
from pyswarm.cli.tasks.progress.operation import wait_ended
from pyswarm.common.text import escaped

_MAX_PAUSE_S = 10.0


def back_up(client: Client, project: str) -> None:
    """The project runs by now, so neither a failure nor Ctrl-C keeps the move from its end."""
    try:
        problems = _problems(client, project)
    except NoDaemon:
        raise
    except CliError as exc:
        problems = [str(exc)]
    except (Detached, KeyboardInterrupt):
        client.close()  # it may be in the middle of a request
        problems = ["'pyswarm operation ls' shows the backup, which goes on"]
    warn(None, [escaped(f"not all data is backed up yet: {problem}") for problem in problems])


def _problems(client: Client, project: str) -> list[str]:
    """Within the limits of the schedules, which spare a media library. Without any, it is a manual backup."""
    answer = ask(client, project, "backup", {"IsForDeployment": True})
    if not answer.get("Parts") and not answer.get("LeftOut"):
        answer = ask(client, project, "backup", {"MaxPause": _MAX_PAUSE_S})
    problems = [f"{part['Volume']}: {part['Reason']}" for part in answer.get("LeftOut", ())]
    if begun := answer.get("Operations", ()):
        emit("Backing up the data")
    for ended in (wait_ended(client, operation(client, each)) for each in begun):
        if ended["State"] != "completed":
            problems.append(ended["Error"] or f"the backup of {ended['Name']} was cancelled")
    return problems
