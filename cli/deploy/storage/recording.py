"""Has the managers record the paths of a project's services on the hosts that were chosen for them."""

from collections.abc import Iterable
from typing import NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import failed
from pyswarm.cli.deploy.storage.choice import Host
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.shared.output import emit, warn
from pyswarm.common.text import escaped
from pyswarm.common.volumes.names import on_host


class Recording(NamedTuple):
    """``services`` has the values of their ``PATHS_LABEL``, by name. ``new`` are the paths without a record.
    ``adopts``: the host has the user's own copy of paths that are recorded elsewhere."""

    host: Host
    services: dict[str, str]
    new: list[str]
    adopts: bool = False

    @property
    def new_refs(self) -> list[str]:
        """As ``HOST:/PATH``."""
        return [on_host(self.host.name, path) for path in self.new]


def record_paths(client: Client, recordings: Iterable[Recording]) -> None:
    """Call it before the services are sent, as the records take the place of a constraint. Raises CliError."""
    for one in recordings:
        for ref in one.new_refs:
            emit(escaped(f"Recording {ref} as a volume; its files stay where they are"))
        body = {"NodeID": one.host.id, "Services": one.services, "Adopts": one.adopts}
        try:
            warn(client.post("/pyswarm/volumes/paths", body))
        except DaemonError as exc:
            raise failed(f"failed to record the paths of {', '.join(one.services)}", exc) from exc
