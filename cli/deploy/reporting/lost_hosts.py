"""Says which hosts that are down keep a project's services from running."""

from collections.abc import Collection

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.common.text import escaped


def lost_host_warnings(client: Client, snapshot: ProjectSnapshot, names: Collection[str]) -> list[str]:
    """Returns a warning for each host that is down and affects one of the services ``names``. The text has the
    advice that ``pyswarm status`` gives for the host. The list is empty if the managers answer with an error.
    """
    if all(node["Status"]["State"] != "down" for node in snapshot.nodes.values()):
        return []
    try:
        plans = client.get("/pyswarm/host-loss")
    except DaemonError:
        # The deployment has succeeded without this warning.
        return []
    warnings = []
    for plan in plans:
        affected = (service["Name"] for service in plan["Services"] if service["Outcome"] != "continues")
        if plan["IsDown"] and any(name in names for name in affected):
            warnings.append(escaped(plan["Summary"]))
    return warnings
