"""The steps that choose the hosts of a project's data: gather the facts, decide, and write the decision into the
services' specs.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.cluster.mounts.directories import is_directory
from pyswarm.cli.composefile.cluster.mounts.storage import ProjectStorage
from pyswarm.cli.composefile.convert.stack import Stack
from pyswarm.cli.deploy.storage.placement import shadowing
from pyswarm.cli.deploy.storage.placement.apply import with_placement
from pyswarm.cli.deploy.storage.placement.decide import Recording, Seed, decide
from pyswarm.cli.deploy.storage.placement.gather import PlatformLookup, complete_volumes, gather_facts

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


class Placed(NamedTuple):
    """The result of choosing the hosts of a project's data: a stack whose specs have the constraints and labels
    that its data needs.

    Before it sends the services, the caller must fill the volumes in ``seeds`` from the client's directories, and
    send the ``recordings``, which have the managers record host paths.
    """

    stack: Stack
    seeds: list[Seed]
    notices: list[str]
    recordings: list[Recording]
    #: Whether new data had a choice of hosts, which depends on the platforms of the images.
    had_choice: bool


def place_data(
    client: Client,
    stack: Stack,
    storage: ProjectStorage,
    deployed: Mapping[str, Service],
    skipped: Collection[str] = (),
    server_id: str = "",
    platforms_of: PlatformLookup = lambda _spec: [],
) -> Placed:
    """Chooses the hosts of the stack's data, without changing the swarm. Returns the stack with the constraints
    and labels for that, the volumes to fill, and the host paths that the managers are to track.

    ``deployed`` are the stack's services in the swarm, by name. The ``skipped`` services will be neither created
    nor updated. ``server_id`` is the node on which Docker Compose ran the project before the swarm took it over,
    or empty. Raises CliError if the data cannot be placed, for example because a service would start without its
    data.
    """
    if storage.missing:
        raise storage.missing[0]
    shadowing.require_sent_files(stack, storage, deployed)
    may_use_volumes = bool(storage.groups) or any(is_directory(path) for path in storage.sent)
    may_use_volumes |= shadowing.mounts_client_volume(deployed)
    volumes = complete_volumes(client) if may_use_volumes else []

    facts = gather_facts(client, stack, storage, deployed, skipped, volumes, server_id, platforms_of)
    decision = decide(facts)

    seeded = [seed.directory for seed in decision.seeds]
    shadowing.require_unmounted(seeded, deployed)
    notices = [*decision.notices, *shadowing.check_earlier(stack.name, storage, volumes, seeded)]
    if may_use_volumes:
        shadowing.require_same_volumes(stack, storage, seeded, deployed)
    had_choice = bool(facts.full_node_ids)
    return Placed(with_placement(stack, decision), decision.seeds, notices, decision.recordings, had_choice)
