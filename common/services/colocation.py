"""Decides which services, or replicas of services, must run on the same host, for the client and for the managers.
Pure.

Two such members are in one *group*, and so run on one host, if:

1. they share a network namespace, as with Compose's ``network_mode: service:NAME``,
2. one is a Traefik proxy whose Docker provider has to see the other's container,
3. they use the same data on a host's disk, or
4. a chain of such links connects them through other members.

A service that asks for several hosts (``needs_several_hosts``, or a global service) has a separate volume on each
host. So mounting a volume of the same name as another service does not by itself link the two.

The callers differ on purpose:

- *Members.* ``compose up`` groups the services of one Compose file, before they exist. The managers group the
  slots of all services, because each slot can have a volume of its own.
- *Traefik.* Only the managers apply rule 2. A proxy also serves other projects, which the Compose file does not
  show, so ``compose up`` only marks the proxy with a label.
- *Data.* ``compose up`` compares the names of volumes, including tmpfs volumes, and the host paths that one of the
  two members writes to. The managers compare the volumes and paths that they keep track of. Other data is unknown
  to them, so ``compose up`` holds its services together with a placement constraint.
"""

from collections.abc import Callable, Iterable, Set
from typing import TypeVar

from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.types import Service
from pyswarm.common.types.service import ServiceExtras

#: A position in a list, or a named tuple such as a slot. Members are sorted, so that the result is deterministic.
Member = TypeVar("Member", bound=int | tuple[str, int])


def needs_several_hosts(replicas: int, max_replicas_per_node: int) -> bool:
    """Returns whether a replicated service has more replicas than one host may run. 0 means no limit."""
    return 0 < max_replicas_per_node < replicas


def find_group(
    first: Iterable[Member],
    *,
    network_peers: Callable[[Member], Set[Member]],
    proxy_peers: Callable[[Member], Set[Member]] | None,
    data_users: Callable[[Member], Iterable[Set[Member]]],
) -> list[Member]:
    """Returns the ``first`` members and all members that have to run on the same host as one of them, sorted. A
    member is a service or one replica of a service, as the caller chooses.

    Each of the functions is called once for each member of the result, in a deterministic order:

    - ``network_peers`` returns the members that share the member's network namespace.
    - ``proxy_peers`` returns the Traefik proxies in front of the member, and the members behind it if it is such a
      proxy. None leaves proxies out of the rule.
    - ``data_users`` returns the members that share data with the member, as any number of sets, such as one for
      each volume.
    """
    members = set(first)
    unvisited = sorted(members)
    while unvisited:
        member = unvisited.pop()
        peers = network_peers(member)
        if proxy_peers is not None:
            peers = peers | proxy_peers(member)
        for linked in (peers, *data_users(member)):
            if not linked <= members:
                unvisited += sorted(linked - members)
                members.update(linked)
    return sorted(members)


#: The value of ``volume_placement`` with which tasks do not follow their data.
FREE = "free"


def follows(extras: ServiceExtras) -> bool:
    """Returns whether the service's tasks stay on the node with their data, as they do without
    ``--volume-placement free``.
    """
    return extras.volume_placement != FREE


def follows_by_name(service: Service | None) -> bool:
    """Returns whether all tasks of the service go to the swarm's one volume of each name that they mount.

    That holds for the services of Compose projects, unless a service is global, has ``--volume-placement free``,
    or has more replicas than one host may run. Those services have a separate volume on each host.
    """
    if service is None or PROJECT_LABEL not in service.spec.labels:
        return False
    spec = service.spec
    if spec.mode.is_global or not follows(spec.pyswarm):
        return False
    return not needs_several_hosts(spec.replicas, spec.task_template.placement.max_replicas)
