"""Decides the settings, roles, address and context of a new swarm, and the order of an upgrade. Pure.

The rules:

1. Unless its options say otherwise, a new swarm is encrypted. Its other defaults are those of every new swarm.
2. By default it has one manager, three managers from three hosts, and five from seven. Hosts that are managers
   already stay so, and the first of the other hosts fill the remaining places.
3. Unless the user has chosen an address, the first host advertises one that all other hosts reach, preferably a
   private one. Failing that, a public address is preferred.
4. A repeated ``swarm create`` continues only if the given options for addresses, encryption, metrics, backups and
   HTTPS agree with the swarm that exists.
5. An upgrade takes unhealthy nodes first, then workers, then managers, and the leader last.
6. While some manager is unreachable or locked, an upgrade restarts no other manager if that would lose the quorum.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.provision.checks import CREATED_LABEL, hostnames, is_encrypted, why_unhealthy
from pyswarm.cli.provision.facts import ServerFacts
from pyswarm.cli.shared.json_objects import JsonObject
from pyswarm.cli.specs.backups import apply_backup_interval, interval_text, swarm_interval_s
from pyswarm.cli.specs.https import apply_https, https_of
from pyswarm.common.docker.labels import PUBLIC_ADDR_LABEL, SSH_LABEL
from pyswarm.common.network.host_addresses import is_private, is_public

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import HttpsSettings, Node, Swarm, SwarmSpec


class ProvisionOptions(NamedTuple):
    """The options of ``swarm create`` that shape the swarm and its hosts. An option that was not given is empty or
    None, except ``managers``, which then has the default number of managers.
    """

    managers: int
    advertise_addr: str = ""
    addr_pools: list[str] = []
    encrypted: bool | None = None
    #: Fields of the swarm's ``Pyswarm.Https``.
    https: HttpsSettings = {}
    metrics_token: bool | None = None
    volume_backup_every_s: int | None = None


def init_request(options: ProvisionOptions, addr: str) -> JsonObject:
    """Returns the body of ``POST /swarm/init``."""
    return {"AdvertiseAddr": addr, "DefaultAddrPool": options.addr_pools, "Spec": swarm_settings(options)}


def swarm_settings(options: ProvisionOptions) -> SwarmSpec:
    """Returns the spec of a new swarm. The gateway fills in the defaults, except that for the encryption."""
    spec: SwarmSpec = {
        "Labels": {CREATED_LABEL: "true"},
        "Pyswarm": {"Encrypted": options.encrypted is not False},
    }
    apply_https(spec, options.https)
    apply_backup_interval(spec, options.volume_backup_every_s)
    return spec


def resume_problems(options: ProvisionOptions, swarm: Swarm, manager: ServerFacts) -> Iterator[str]:
    """Yields a message for each option of a repeated ``swarm create`` that contradicts the swarm which its earlier
    run has created. The options for HTTPS share one message, and ``--managers`` is not compared.
    """
    addr = manager.swarm["NodeAddr"]
    names = {"", addr, *(address.interface for address in manager.addresses if address.addr == addr)}
    pools, has_token = swarm["DefaultAddrPool"], bool(manager.metrics_token_file)
    every_s = swarm_interval_s(swarm["Spec"])
    for option, value, agrees in (
        ("--advertise-addr", addr, options.advertise_addr.partition(":")[0] in names),
        ("--default-addr-pool", ",".join(pools), options.addr_pools in ([], pools)),
        ("--encrypted", str(is_encrypted(swarm)).lower(), options.encrypted in (None, is_encrypted(swarm))),
        ("--metrics-token", str(has_token).lower(), options.metrics_token in (None, has_token)),
        (
            "--volume-backup-every",
            interval_text(every_s) if every_s else "0",
            options.volume_backup_every_s in (None, every_s),
        ),
    ):
        if not agrees:
            yield (
                f"the swarm exists already, with {option}={value}: omit the option, or run "
                "'pyswarm swarm leave --force' on its nodes to start again"
            )
    present = https_of(swarm["Spec"])
    if any((value or None) != present.get(field) for field, value in options.https.items()):
        yield (
            "the swarm exists already, with other settings for HTTPS: omit their options, and give them to "
            "'pyswarm swarm update'"
        )


def manager_count(host_count: int) -> int:
    """Returns the default number of managers for a swarm of so many hosts: 1, 3 from three hosts, and 5 from
    seven.

    The number is odd, as an even number tolerates no more failures than the odd number below it.
    """
    if host_count < 3:
        return 1
    return 3 if host_count < 7 else 5


def manager_count_warnings(count: int) -> list[str]:
    """Returns a list with one warning if the number of managers is even, and an empty list otherwise."""
    return [] if count % 2 else [f"{count} managers tolerate no more failures than {count - 1}: add another"]


def choose_managers(hosts: Sequence[ServerFacts], count: int) -> set[str]:
    """Returns the names of the hosts that are to be managers: the present managers, and the first other hosts, up
    to ``count``.
    """
    present = [host.name for host in hosts if host.swarm.get("ControlAvailable")]
    others = [host.name for host in hosts if host.name not in present]
    return {*present, *others[: max(0, count - len(present))]}


def own_addrs(first: ServerFacts, others: Sequence[ServerFacts]) -> list[str]:
    """Returns the first host's addresses that no other host has too, or all its addresses if that leaves none.

    All virtual machines of a kind may have the same address, such as 10.0.2.15.
    """
    shared = {addr for host in others for addr in host.addrs}
    return [addr for addr in first.addrs if addr not in shared] or first.addrs


def addrs_with_key(scan: Sequence[str], host_keys: Collection[str]) -> set[str]:
    """Returns the addresses for which the output of ``ssh-keyscan`` shows one of these host keys."""
    rows = (line.split() for line in scan)
    # With a port, an address is written [192.0.2.1]:2222.
    return {row[0].removeprefix("[").partition("]")[0] for row in rows if row[-1] in host_keys}


def choose_advertise_addr(addrs: Sequence[str], reached: Collection[str]) -> str:
    """Returns the address among ``addrs`` that the first host should advertise.

    The addresses that all other hosts have ``reached`` come first, and among them a private address. If none was
    reached, a public address is preferred. It needs no proof, as a firewall may let only the user's machine
    connect to SSH. In both cases, an address that is neither public nor private, such as Tailscale's, is the last
    choice.
    """

    def rank(addr: str) -> tuple[bool, ...]:
        return is_private(addr) and addr in reached, addr in reached, is_public(addr), is_private(addr)

    return max(addrs, key=rank)


def node_labels(labels: Mapping[str, str], host: ServerFacts) -> dict[str, str]:
    """Returns a node's labels with the host's SSH destination added, and with its public address if the host is
    behind NAT.

    A host behind NAT cannot know that address by itself. If its configuration sets ``public-addr``, no address is
    added.
    """
    changed = {**labels, SSH_LABEL: host.name}
    if host.translated_addr and not host.settings().get("public-addr"):
        changed[PUBLIC_ADDR_LABEL] = host.translated_addr
    return changed


def context_name(hostname: str, url: str, existing: Mapping[str, str]) -> str:
    """Returns the name of the existing CLI context (as in ``docker context``) for ``url``, or else a free name
    such as ``swarm-HOSTNAME``.

    ``existing`` has the URLs of the contexts, by name.
    """
    if known := [name for name, other in existing.items() if other == url]:
        return known[0]
    name = "swarm-" + re.sub(r"[^a-zA-Z0-9_-]", "", hostname.partition(".")[0])
    names = (name, *(f"{name}-{number}" for number in range(2, len(existing) + 2)))
    return next(candidate for candidate in names if candidate not in existing)


def upgrade_order(nodes: Sequence[Node]) -> list[Node]:
    """Returns the nodes in the order of an upgrade: unhealthy nodes, workers, managers, and the leader last.

    Unhealthy nodes come first, so that a repeated upgrade does not pass the host at which it stopped. A bad
    release does the least harm on workers. With the leader last, the upgrade usually causes only one election.
    """

    def rank(node: Node) -> tuple[bool, bool, bool, str]:
        manager = node.get("ManagerStatus") or {}
        return not why_unhealthy(node), bool(manager), bool(manager.get("Leader")), node["Description"]["Hostname"]

    return sorted(nodes, key=rank)


def why_quorum_needs(node_id: str, nodes: Sequence[Node]) -> str:
    """Returns why a restart of the node's daemon would lose the quorum now, because other managers are unreachable
    or locked. Returns "" if the daemon may restart.

    A swarm with one or two managers never has a quorum while one restarts, so there the result is "" as long as
    all managers are reachable and unlocked.
    """
    managers = [node for node in nodes if node.get("ManagerStatus")]
    missing = [node for node in managers if not _votes(node)]
    if not missing or not any(node["ID"] == node_id and _votes(node) for node in managers):
        return ""
    if (len(managers) - len(missing) - 1) * 2 > len(managers):
        return ""
    return f"its restart would lose the quorum: bring back or remove {hostnames(missing)} first"


def _votes(node: Node) -> bool:
    """Returns whether a manager counts for the quorum now: it is reachable, and not locked."""
    status = node["ManagerStatus"]
    return status["Reachability"] == "reachable" and not status.get("Locked")
