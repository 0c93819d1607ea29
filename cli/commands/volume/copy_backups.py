"""Backs up the copies whose data ``volume undelete`` or ``volume restore-unsent`` takes to another host."""

from collections.abc import Iterable
from urllib.parse import quote

from pyswarm.cli.api.client import Client
from pyswarm.cli.tasks.progress.operation import follow
from pyswarm.common.volumes.names import split_ref


def back_up_copies(client: Client, refs: Iterable[str]) -> dict[str, str]:
    """Backs up volumes or host paths one after the other, and returns the backups' IDs by reference.

    The requests do not allow pausing containers, so a backup that needs a pause fails if a running container can
    still write to the data. The backups show one moment only if nothing writes to the volumes meanwhile.
    """
    backup_ids = {}
    for ref in refs:
        node, name = split_ref(ref)
        started = client.post(f"/pyswarm/volumes/{quote(name, safe='')}/backup", node=node)
        ended = follow(client, started)
        backup_ids[ref] = str(ended["Result"])
    return backup_ids
