"""The data that a host has kept of a volume after its failover. Pure."""

import re
from collections.abc import Iterator, Mapping, Sequence

from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.wording import command, node_name, node_ref
from pyswarm.manager.resources.volume_records.claims import volumes_named
from pyswarm.manager.resources.volume_records.mounts import volume_id

_UNSENT = re.compile(r"(.+)-unsent(-\d+)?")


def original_name(name: str) -> str:
    """The name that an unsent volume had before; empty for any other volume."""
    return found[1] if (found := _UNSENT.fullmatch(name)) else ""


def unsent_problems(view: View, names: Mapping[str, Sequence[str]]) -> Iterator[Problem]:
    """``names`` are those of the unsent volumes, by the id of their node."""
    for node_id, name in ((key, each) for key, own in names.items() for each in own):
        node, original = view.nodes.get(node_id), original_name(name)
        stored = view.volumes.get(volume_id(node_id, name))
        matters = any(not each.settings.is_cache for each in volumes_named(view, original))
        if node is None or not matters or (stored is not None and stored.claims):
            continue
        ref = f"{node_ref(view, node)}/{name}"
        yield Problem(
            id=f"volume/{volume_id(node_id, name)}/unsent",
            severity=Severity.WARNING,
            kind="volume",
            name=f"{node_name(node)}/{name}",
            title=f"Volume {name} on {node_name(node)} has writes that {original} may lack",
            cause=f"It is what the host had of {original} when that continued elsewhere. Nothing merges the two.",
            remedy=(
                f"To go back to it, back it up and run 'pyswarm volume restore --replace BACKUP {original}'. "
                f"Once you no longer need it, run '{command('volume', 'rm', ref)}'."
            ),
            commands=(command("volume", "backup", ref),),
        )
