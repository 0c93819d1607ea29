"""Writes the messages about the removal of a node or a volume: which services' data it affects, and which volumes
lose their last backup or standby copy. Pure.
"""

from collections.abc import Iterator

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.text import abridged
from pyswarm.common.types import Volume
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.claims import binds
from pyswarm.manager.resources.volume_records.copies import newest_copy, remedies
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.naming import (
    display_name,
    largest_first,
)
from pyswarm.manager.resources.volume_records.states import set_aside_of
from pyswarm.manager.resources.volume_records.stranded import hostname_of

#: How many slots or volumes a message names.
MAX_SHOWN = 5


def slots_of_node(view: View, node_id: str) -> str:
    """Returns a text that lists the slots that have to run on the node because of their data, such as
    ``db.1 (volume data)``. Empty if there are none.
    """
    found: dict[tuple[str, int], list[str]] = {}
    for volume in view.volumes.values():
        if volume.node_id != node_id:
            continue
        for claim in volume.claims:
            if binds(view, claim):
                found.setdefault((claim.service_name, claim.slot), []).append(display_name(view, volume))
    shown = [f"{name}.{slot} (volume {', '.join(sorted(found[name, slot]))})" for name, slot in sorted(found)]
    return ", ".join(shown)


def has_current_volumes(view: View, node_id: str) -> bool:
    """Returns whether the swarm has a record of a volume on the node that is not a set-aside copy."""
    return any(v.node_id == node_id and set_aside_of(v) is None for v in view.volumes.values())


def remedies_of_node(view: View, node_id: str) -> list[str]:
    """Returns lines of advice about the volumes of a node that was removed: one for each of the first volumes, and
    a command that lists the rest.
    """
    volumes = largest_first(view, (v for v in view.volumes.values() if v.node_id == node_id))
    found = [f"volume {display_name(view, volume)}: {remedies(view, volume)}" for volume in volumes[:MAX_SHOWN]]
    if rest := len(volumes) - len(found):
        listing = quoted_command("pyswarm volume ls", option("--filter", f"node={node_id}"))
        found.append(f"{listing} lists {rest} more")
    return found


def last_copies_on(view: View, node_id: str, *, of_lost: bool) -> str:
    """Returns a text that lists the volumes of other nodes whose only reachable standby copy or backups are on
    this node. Empty if there are none.

    With ``of_lost`` it lists only volumes that are lost, because their own node is gone or no longer has them.
    Otherwise it lists only volumes that are not.
    """
    names = []
    for volume in largest_first(view, view.volumes.values()):
        if volume.node_id == node_id or Dataset(volume).is_lost(view) is not of_lost:
            continue
        has_copy_on_node = any(copy.node_id == node_id for copy in Dataset(volume).copies(view))
        if has_copy_on_node and newest_copy(view, volume, without=node_id) is None:
            names.append(on_host(hostname_of(view, volume), volume.spec.name))
    return ", ".join(names)


def removal_notes(view: View, volume: Volume, *, keeps_standby: bool, is_in_trash: bool) -> Iterator[str]:
    """Yields a note for the user about the removal of a volume: whose data it had, and what becomes of its standby
    and its newest backup. ``keeps_standby`` says that the standby becomes an ordinary volume.

    For a host path, the note says instead that its files stay. Yields nothing for a named volume without copies
    and without a service's data. If the volume ``is_in_trash``, the client offers to undelete it. The note
    then tells only of a standby, because the backup lacks the latest writes.
    """
    name, ref = volume.spec.name, on_host(hostname_of(view, volume), volume.spec.name)
    users = sorted({claim.service_name for claim in volume.claims if claim.slot})
    copies = Dataset(volume).copies(view)
    if is_path(name):
        yield f"the swarm no longer keeps {ref}; its files stay on that host"
        return
    if not copies and not (users and Dataset(volume).was_made):
        return
    fates = []
    for node in filter(None, (view.nodes.get(copy.node_id) for copy in copies if copy.backup is None)):
        fate = "becomes an ordinary volume there" if keeps_standby else "is deleted too"
        fates.append(f"its standby on {node.description.hostname} {fate}")
    if is_in_trash:
        yield from (f"volume {ref} is in the trash; {fate}" for fate in fates)
        return
    if backup := next((copy.backup for copy in copies if copy.backup is not None), None):
        stays = "stays for seven days" if backup.expires_with_volume else "stays"
        restore = quoted_command("pyswarm volume restore", backup.original_id, name)
        as_of = f"{backup.fresh_at:%Y-%m-%d %H:%M} UTC"
        fates.append(f"its newest backup {stays}: {restore} restores the data as it was at {as_of}")
    held = f" had the data of {abridged(users, MAX_SHOWN)}" if users else " is removed"
    yield f"volume {ref}{held}; {'; '.join(fates) or 'it has no standby or backup'}"
