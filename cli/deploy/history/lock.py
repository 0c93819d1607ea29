"""Locks a project, so that commands such as ``compose up``, ``down``, ``rollback`` and ``restore`` do not
interleave. Commands that do not ask for the lock, such as ``compose stop``, are not held up. A lock expires if it
is not renewed.
"""

import os
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any, NamedTuple
from urllib.parse import quote

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.elections.checks import outlast_elections
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import note
from pyswarm.cli.shared.pacing import rounds
from pyswarm.common.ids import new_id

#: How often the lock is renewed. ``LOCK_TIMEOUT_S`` allows for this interval and for the request's timeout.
RENEWAL_INTERVAL_S = 3.0
_POLL_S = 0.5
_REQUEST_TIMEOUT_S = 5.0


class HeldProjectLock(NamedTuple):
    """The lock that this command holds on a project. ``token`` identifies the holder to the leader."""

    project: str
    token: str
    #: The command's name, as other commands see it while they wait.
    command: str
    #: The keys of the notices that ``up`` has printed. The managers get added keys when the lock is released.
    shown_notices: set[str]
    #: Whether the project's last deployment was interrupted, or is incomplete.
    is_half_done: bool = False


def project_path(project: str, rest: str) -> str:
    """Returns the API path of the project's endpoint ``rest``."""
    return f"/pyswarm/projects/{quote(project, safe='')}/{rest}"


def machine_name() -> str:
    """Returns this machine's short hostname, which tells this client from others that use the same account."""
    return os.uname().nodename.partition(".")[0]


@contextmanager
def project_lock(
    client: Client, project: str, command: str, *, may_change_nothing: bool = False
) -> Iterator[HeldProjectLock]:
    """Waits for the project's lock, and holds and renews it during the ``with`` block. Other commands that ask for
    the lock wait meanwhile. Also sets ``client`` up to wait for a new leader when an election leaves a request
    without an answer (``outlast_elections``).

    With ``may_change_nothing``, the leader keeps the lock in memory, and writes it to the Raft log only once it is
    renewed or a deployment begins.
    """
    outlast_elections(client)
    path = project_path(project, "lock")
    lock = HeldProjectLock(project, new_id(), command, set())
    granted = _acquire(client, path, _query(lock, store=not may_change_nothing))
    known = set(granted.get("ShownNotices", ()))
    lock.shown_notices.update(known)
    ended = threading.Event()
    renewal = threading.Thread(target=_keep_renewing, args=(client, lock, ended), name="lock", daemon=True)
    renewal.start()
    releasing = Client(client.host, _REQUEST_TIMEOUT_S)
    try:
        yield lock._replace(is_half_done=granted.get("IsHalfDone", False))
        # The command's own client is used only after success. After an error, its connection may be in the middle
        # of a request, or lead to a host that is gone.
        releasing = client
    finally:
        ended.set()
        renewal.join(_REQUEST_TIMEOUT_S)
        added = sorted(lock.shown_notices - known)
        with suppress(CliError):
            releasing.delete(path, {"ShownNotices": added} if added else None, token=lock.token)
        if releasing is not client:
            releasing.close()


def renew(client: Client, lock: HeldProjectLock) -> None:
    """Renews the lock and has the managers store it, so that it outlasts an election. A lock that was lost in an
    election is taken again, unless another command has taken it meanwhile.
    """
    client.request("POST", project_path(lock.project, "lock"), _query(lock, store=True))


def _query(lock: HeldProjectLock, *, store: bool) -> dict[str, str]:
    return {"token": lock.token, "command": lock.command, "client": machine_name(), "store": str(int(store))}


def _acquire(client: Client, path: str, query: dict[str, str]) -> Any:
    """Asks for a project's lock until it is granted, and meanwhile prints who holds it. Returns the answer that
    grants the lock.
    """
    shown = ""
    for _ in rounds(_POLL_S):
        answer = client.request("POST", path, query)
        if not answer["Holder"]:
            break
        if answer["Holder"] != shown:
            shown = answer["Holder"]
            note(f"Waiting for {shown}")
    return answer


def _keep_renewing(client: Client, lock: HeldProjectLock, ended: threading.Event) -> None:
    """Renews the lock regularly until ``ended`` is set. Errors are ignored. While another command holds the lock,
    the leader refuses this command's requests to record a deployment or to roll back, but not its other requests.
    """
    with closing(Client(client.host, _REQUEST_TIMEOUT_S)) as own:
        while not ended.wait(RENEWAL_INTERVAL_S):
            with suppress(CliError):
                renew(own, lock)
