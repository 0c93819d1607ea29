"""Waits until the images of services have been copied to the hosts that would take over if a host is lost."""

import time
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.display import Display
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.shared.messages import warn_last
from pyswarm.cli.shared.pacing import rounds
from pyswarm.cli.tasks.progress.images import arrival_state
from pyswarm.common.text import escaped

_POLL_S = 0.5
#: How long to wait while no copy makes progress. An engine reports no progress while it saves, pulls or unpacks an
#: image.
STALL_TIMEOUT_S = 300.0


def wait_for_copies(client: Client, service_names: Sequence[str]) -> None:
    """Waits until the services' images are on the hosts that would take over, and shows the progress of each copy.

    A copy that fails or stalls is only a warning: the services run, and the leader goes on trying. The function
    does not wait if the user may not ask about the copies.
    """
    display, changed_s = Display(quiet=False), time.monotonic()
    coming: dict[str, Any] = {}
    for _ in rounds(_POLL_S):
        try:
            copies = client.post("/pyswarm/images/copies", {"Services": service_names})["Copies"]
        except DaemonError as exc:
            # Only admins may ask.
            if exc.status != HTTPStatus.FORBIDDEN:
                warn_last([escaped(f"cannot tell whether the images are on a second host: {exc}")])
            return
        before, coming = coming, {_title(copy): copy for copy in copies if copy["State"] == "coming"}
        for title, copy in coming.items():
            display.set_passing(title, arrival_state(copy))
        missing = {copy["Name"] for copy in copies}
        for title in before.keys() - coming.keys():
            display.settle(title, "ended" if before[title]["Name"] in missing else "done")
        if coming != before:
            changed_s = time.monotonic()
        if not coming or time.monotonic() - changed_s > STALL_TIMEOUT_S:
            warn_last([escaped(_not_copied(copy)) for copy in copies])
            return


def _title(copy: Any) -> str:
    return f"Copying {copy['Name'].partition('@')[0]} to {copy['Hostname']}"


def _not_copied(copy: Any) -> str:
    why = copy["Error"] or f"no progress for {STALL_TIMEOUT_S:g} s"
    return f"{copy['Hostname']} has no copy of the image {copy['Name']} yet: {why}; the swarm keeps trying"
