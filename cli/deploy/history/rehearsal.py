"""Reads a project's last rehearsal of an update, and decides whether that update may be deployed."""

from collections.abc import Iterable, Iterator
from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.history.lock import project_path
from pyswarm.cli.parsing.typed_command import project_command, project_noun
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.command_lines import in_quotes, option
from pyswarm.common.text import excerpt


def last_rehearsal(client: Client, project: str) -> Any:
    """Returns the project's last rehearsal. Raises DaemonError if there was none."""
    return client.get(project_path(project, "rehearsal"))


def rehearsed_changes(client: Client, project: str, update_id: str) -> list[Any]:
    """Returns the ``Service``, and its ``Old`` and ``New`` image, for each service of a rehearsed update. Raises
    CliError unless that update has passed the project's last rehearsal, and the project has not changed since.
    """
    last = last_rehearsal(client, project)
    if last["UpdateID"] != update_id:
        reason = f"the last rehearsal of {project} was not that of update {excerpt(update_id)}"
    elif last["Outcome"] != "passed":
        reason = f"update {update_id} has not passed its last rehearsal"
    elif not last["IsCurrent"]:
        reason = f"{project_noun()} {project} has changed since the rehearsal"
    else:
        return list(last["Plan"]["Images"])
    again = in_quotes(project_command(project, "drill", option("--pull")))
    raise CliError(f"nothing was deployed, as {reason}: rehearse again with {again}")


def change_lines(changes: Iterable[Any]) -> Iterator[str]:
    """Yields the lines that show the old and the new images of an update, with the services of each."""
    services: dict[tuple[str, str], list[str]] = {}
    for change in changes:
        services.setdefault((change["Old"], change["New"]), []).append(change["Service"])
    for (old, new), names in services.items():
        yield from (f"A newer image for {', '.join(names)}:", f"  old: {old}", f"  new: {new}")
