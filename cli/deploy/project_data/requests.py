"""Sends the requests for the backup and the restore of a project's data to the managers.
``common/types/project_data.py`` has the types of their answers.
"""

from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.history.lock import project_path
from pyswarm.cli.deploy.project_data.stalls import StallTimer
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.messages import warn_last
from pyswarm.cli.shared.output import note, truncated_id
from pyswarm.cli.shared.pacing import rounds
from pyswarm.cli.shared.units import ago
from pyswarm.common.services.project_texts import operation_title
from pyswarm.common.text import escaped
from pyswarm.common.volumes.names import on_host, split_ref

POLL_S = 0.1
_BUSY_POLL_S = 0.5


def ask(
    client: Client, project: str, verb: str, body: Any, *, gives_up: bool = False, hint: str = "", **query: str
) -> Any:
    """Posts the request ``verb``, such as ``backup`` or ``restore``, about a project's data, and returns the
    managers' answer. It waits as ``ask_until_begun`` does.
    """
    return ask_until_begun(client, project_path(project, verb), body, gives_up=gives_up, hint=hint, **query)


def ask_until_begun(
    client: Client, route: str, body: Any, *, gives_up: bool = False, hint: str = "", **query: str
) -> Any:
    """Posts a request for a backup or a restore, and returns the managers' answer. Its warnings are printed last.

    While the managers wait for another backup or measure the data, it says so, followed by ``hint``, and asks
    again. With ``gives_up``, it stops once that work has stalled. The answer then still has ``WaitsFor``, which
    names the work, and nothing has begun.
    """
    announced, timer = "", StallTimer()
    for _ in rounds(_BUSY_POLL_S):
        answer = client.post(route, body, **query)
        awaited = answer.get("WaitsFor")
        if not awaited or (gives_up and timer.has_stalled(_operations_called(client, awaited))):
            break
        if awaited != announced:
            announced = awaited
            note(escaped(f"Waiting for the {awaited_in_words(client, awaited)}{hint}"))
    warn_last(map(escaped, answer.get("Warnings", ())))
    return answer


def awaited_in_words(client: Client, title: str) -> str:
    """Returns an answer's ``WaitsFor``, with anonymous volumes called by their service and mount."""
    with suppress(CliError):
        for op in _operations_called(client, title):
            return operation_title(op["Kind"], op.get("DisplayName", op["Name"]))
    return title


def _operations_called(client: Client, title: str) -> list[Any]:
    """Fetches the operations with a title such as ``backup of h1/data``."""
    return [op for op in client.get("/pyswarm/operations") if operation_title(op["Kind"], op["Name"]) == title]


def operation(client: Client, operation_id: str) -> Any:
    """Fetches the present state of an operation from the managers."""
    return client.get(f"/pyswarm/operations/{operation_id}")


def part_name(part: Any) -> str:
    """Returns what a text calls a volume of the managers' answer, with its host."""
    name = part.get("DisplayName")
    return on_host(split_ref(part["Volume"])[0], name) if name else str(part["Volume"])


def newest_backup(part: Any) -> str:
    """Returns a phrase that names a volume's newest backup and its age, or says that the volume has none."""
    if not part.get("BackupID"):
        return f"{part_name(part)} has no backup"
    age = ago(part["At"], datetime.now(UTC)).lower()
    return f"the newest backup of {part_name(part)} is {truncated_id(part['BackupID'])}, from {age}"
