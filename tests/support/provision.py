"""Hosts and nodes as the commands that work over SSH see them."""

from dataclasses import replace
from typing import Any

from pyswarm.cli.provision.facts import ServerFacts
from pyswarm.common.network.host_addresses import HostAddress


def host(number: int, **changes: Any) -> ServerFacts:
    """Returns the facts of a clean Debian host, with ``changes`` applied."""
    clean = ServerFacts(
        name=f"root@h{number}",
        hostname=f"h{number}",
        system="debian",
        system_version="12",
        architecture="x86_64",
        has_systemd=True,
        addresses=(HostAddress("eth0", f"192.0.2.{number}"),),
    )
    return replace(clean, **changes)


def engine_of(format_number: int) -> dict[str, Any]:
    """Returns the engine in the description of a node that reads a format. Release 0.1 reports none."""
    plugins = [{"Type": "Pyswarm", "Name": f"format-{format_number}"}] if format_number > 1 else []
    return {"EngineVersion": "26.1.5", "Plugins": plugins}


def member(number: int, *, manager: bool = False) -> ServerFacts:
    """Returns the facts of a host that is in the swarm as ``node(number)``."""
    swarm = {"NodeID": f"id{number}", "LocalNodeState": "active", "ControlAvailable": manager}
    return host(number, swarm=swarm, has_membership_file=True)


def node(number: int, state: str = "ready", manager: str = "") -> dict[str, Any]:
    """Returns a node as the API shows it: a worker, or a manager if ``manager`` is leader, reachable, unreachable
    or locked.
    """
    status = {
        "Reachability": "unreachable" if manager == "unreachable" else "reachable",
        "Leader": manager == "leader",
        "Locked": manager == "locked",
        "Addr": f"192.0.2.{number}:2377",
    }
    return {
        "ID": f"id{number}",
        "Spec": {"Role": "manager" if manager else "worker"},
        "Description": {"Hostname": f"h{number}"},
        "Status": {"State": state, "Addr": f"192.0.2.{number}"},
        **({"ManagerStatus": status} if manager else {}),
    }
