"""Lets the services of a project that the swarm has taken over from Docker Compose keep the DNS names of their
containers. Pure.

A name such as ``shop-db-1`` becomes an alias of the service. The names of several replicas become the host names
of their tasks, so that ``shop-web-2`` still means the second replica. If that is not possible, for example because
the service needs another host name, these names are aliases too, and each leads to any replica.
"""

import re
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.mounts.sharing import SLOT
from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.cluster.scheduling import replicas
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.common.docker.hostname import MAX_BYTES

#: How many characters of a host name are kept free for the number of a replica.
_MAX_NUMBER_CHARS = 4


class OldNames(NamedTuple):
    """The DNS names that a service's containers had under Docker Compose."""

    #: The names that mean the whole service, by the key of the network.
    aliases: dict[str, list[str]]
    #: The names of the containers, if the service had several.
    replica_names: list[str]


def old_names_of(project: Project, name: str) -> OldNames:
    """Returns the DNS names, beside those in the Compose files, that the containers of the service ``name`` had
    before the swarm took the project over from Docker Compose. There are none if the project was not taken over.
    """
    recorded = {} if project.moved_in is None else project.moved_in.aliases.get(name, {})
    by_key = {}
    for key in project.model["services"][name].get("networks", ()):
        by_key[key] = recorded.get(project.model["networks"][key]["name"], ())
    container_name = re.compile(rf"{re.escape(project.name)}[-_]{re.escape(name)}[-_][0-9]+")
    numbered = sorted({alias for names in by_key.values() for alias in names if container_name.fullmatch(alias)})
    replica_names = numbered if len({_split(alias)[1] for alias in numbered}) > 1 else []
    aliases = {key: [alias for alias in names if alias not in replica_names] for key, names in by_key.items()}
    return OldNames(aliases, replica_names)


def add_replica_names(name: str, given: Config, translated: Config, names: list[str], notices: Notices) -> None:
    """Makes a service reachable under the ``names`` that its containers had under Docker Compose, such as
    ``shop-web-2``: by a hostname for each replica if possible, or else by network aliases.

    ``translated`` is the service's definition for the swarm, and is changed in place. ``given`` is its definition
    in the Compose files.
    """
    if not names:
        return
    prefix = _split(names[0])[0]
    slot_names = {f"{prefix}{slot}" for slot in range(1, len(names) + 1)}
    has_slots = translated["deploy"]["mode"] == "replicated" and slot_names == set(names)
    if has_slots and not translated.get("hostname") and len(prefix) + _MAX_NUMBER_CHARS <= MAX_BYTES:
        translated["hostname"] = prefix + SLOT
        notices.declare("replica-hostname", name, hostname=f"{prefix}{SLOT}")
        return
    for attachment in translated["networks"].values():
        attachment["aliases"] = sorted({*attachment["aliases"], *names})
    if replicas(given) > 1:
        notices.declare("replica-names", name, names=", ".join(names))


def _split(container_name: str) -> tuple[str, str]:
    """Splits a container name such as ``shop-web-2`` into ``shop-web-`` and ``2``."""
    prefix = container_name.rstrip("0123456789")
    return prefix, container_name.removeprefix(prefix)
