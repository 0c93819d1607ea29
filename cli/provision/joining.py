"""Joins a host on which pyswarm is installed to a swarm, over SSH. The steps can be run again after an
interruption, and raise CliError if they fail.
"""

from __future__ import annotations

import json
import shlex
from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.ssh_host import SshHost
from pyswarm.cli.commands.node.update import change_node
from pyswarm.cli.provision.facts import ServerFacts
from pyswarm.cli.provision.health import DEFAULT_TIMEOUT_S, wait_until_healthy
from pyswarm.cli.provision.hosts import report
from pyswarm.cli.provision.plan import node_labels
from pyswarm.cli.provision.port_plan import NO_COMMON_NETWORK
from pyswarm.cli.shared.errors import CliError

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import NodeSpec


def has_joined(host: SshHost) -> bool:
    """Asks the host's daemon whether it is in a swarm by now.

    What was read from the host at the start of the command may be outdated, because the daemon completes the join
    request of an interrupted run.
    """
    return bool(host.client.get("/info")["Swarm"]["NodeID"])


def join(host: SshHost, facts: ServerFacts, manager: Client, role: str, advertise_addr: str = "") -> None:
    """Joins the host to the manager's swarm.

    Without ``advertise_addr``, the host advertises the address in its configuration, or else the address from
    which it reaches the manager.
    """
    swarm = manager.get("/info")["Swarm"]
    addrs = [remote["Addr"] for remote in swarm["RemoteManagers"]]
    addrs.sort(key=lambda addr: addr.rpartition(":")[0] != swarm["NodeAddr"])
    advertise_addr = advertise_addr or facts.configured_addr or source_addr(host, addrs[0].rpartition(":")[0])
    report(host, f"joining as a {role}, at {advertise_addr}")
    token = manager.get("/swarm")["JoinTokens"]["Manager" if role == "manager" else "Worker"]
    host.client.post("/swarm/join", {"RemoteAddrs": addrs, "JoinToken": token, "AdvertiseAddr": advertise_addr})


def source_addr(host: SshHost, addr: str) -> str:
    """Returns the host's own address on its route to ``addr``, a manager's address. Raises CliError if it has no
    route.
    """
    code, lines = host.run(f"ip -j route get {shlex.quote(addr)}")
    if code:
        raise CliError(f"it has no route to the manager at {addr}: {NO_COMMON_NETWORK}")
    return str(json.loads(lines[0])[0].get("prefsrc", ""))


def complete(host: SshHost, facts: ServerFacts, manager: Client, role: str) -> None:
    """Finishes a join: labels the host's node, promotes it if ``role`` is manager, and waits until it is healthy.

    It also gives the SSH user access to the daemon's socket.
    """
    node_id = host.client.get("/info")["Swarm"]["NodeID"]
    label_node(manager, node_id, facts, promote=role == "manager")
    node = wait_until_healthy(host, manager, node_id, DEFAULT_TIMEOUT_S)
    _grant_access(host)
    report(host, f"ready, as the {node['Spec']['Role']} {node['Description']['Hostname']}")


def label_node(manager: Client, node_id: str, facts: ServerFacts, *, promote: bool = False) -> None:
    """Stores the host's SSH destination in the labels of its node. The public address of a host behind NAT is
    stored too, unless the host's configuration sets ``public-addr``. ``promote`` also makes the node a manager.
    """

    def change(spec: NodeSpec) -> bool:
        before = dict(spec)
        spec["Labels"] = node_labels(spec.get("Labels") or {}, facts)
        if promote:
            spec["Role"] = "manager"
        return spec != before

    change_node(manager, node_id, change)


def _grant_access(host: SshHost) -> None:
    """Adds an SSH user who is not root to the group ``docker``, so that the user can use the daemon's socket.

    Commands that connect through an ``ssh://`` context cannot use sudo. Workers need this too, as they may be
    promoted.
    """
    user = shlex.quote(host.sudo_user)
    if host.sudo_user and "docker" not in host.check(f"id -nG -- {user}")[0].split():
        report(host, f"adding {host.sudo_user} to the group docker, whose members are effectively root")
        host.check(f"usermod -aG docker -- {user}")
        host.stop_sharing()
