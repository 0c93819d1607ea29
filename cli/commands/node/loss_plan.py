"""Fetches from the managers the plan that says how services and volumes would continue if a host were lost, and
formats it for the terminal.
"""

from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.node.commands import own_id
from pyswarm.cli.shared.mismatches import mismatch_lines
from pyswarm.cli.shared.output import table
from pyswarm.common.services.project_texts import by_project_and_cause
from pyswarm.common.text import escaped
from pyswarm.common.types.status import ProblemSubject

#: Up to this many services, each has a row of its own.
_MAX_SINGLE_ROWS = 5


def fetch_plan(client: Client, ref: str, **query: str) -> Any:
    """Returns the managers' plan that says how services and volumes would continue if the node ``ref`` were lost.
    ``self`` names the node of the daemon for which the client is configured.
    """
    return client.get("/pyswarm/host-loss", node=own_id(client) if ref == "self" else ref, **query)[0]


def is_complete(plan: Any) -> bool:
    """Returns whether the plan for the loss of a host has no gap: the managers keep their quorum, no service is
    blocked or would continue with fewer tasks, all volumes that must move can do so, and no DNS name of a service
    resolves to that host alone.
    """
    has_problem = any(part["Problem"] for part in (*plan["Services"], *plan["Groups"]))
    return not (has_problem or plan["Quorum"] or plan["Domains"])


def plan_lines(plan: Any) -> list[str]:
    """Returns the plan for the loss of a host as lines to print: a table that says what becomes of each service,
    and further lines for volumes that no service mounts, a lost quorum, and DNS names that resolve to that host
    alone.
    """
    rows = _rows(plan)
    lines = table([("SERVICE", "PLAN"), *rows]).splitlines() if rows else []
    others = [_unused_volumes(group) for group in plan["Groups"] if not group["ServiceIds"]]
    if quorum := plan["Quorum"]:
        others.append(f"The swarm loses its quorum, as {quorum['Cause']}: {quorum['Remedy']}.")
    for name in plan["Domains"]:
        others.append(
            f"{name} resolves to {plan['Hostname']} only: add a DNS record for each host, or use a load balancer."
        )
    lines += [*map(escaped, others), *mismatch_lines(plan)]
    return lines or [f"No service depends on {escaped(plan['Hostname'])}."]


def _rows(plan: Any) -> list[tuple[str, str]]:
    """Returns the rows of the plan's table. In a long plan, a project's services with the same fate share a row,
    and the largest data comes first.
    """
    if len(plan["Services"]) <= _MAX_SINGLE_ROWS:
        return [(service["Name"], service["Text"]) for service in plan["Services"]]
    sizes = {volume["Name"]: volume.get("SizeBytes", 0) for group in plan["Groups"] for volume in group["Volumes"]}
    services = sorted(
        plan["Services"], key=lambda service: -sum(sizes.get(name, 0) for name in service["Volumes"])
    )
    rows = []
    for group in by_project_and_cause(
        services,
        lambda service: ProblemSubject(project=service.get("Project", "")),
        lambda service: [service["Text"]],
    ):
        first = group[0]
        if len(group) == 1:
            rows.append((first["Name"], first["Text"]))
        else:
            names = ", ".join(service["Name"].removeprefix(f"{first['Project']}_") for service in group)
            rows.append((first["Project"], f"{names}: each {first['Text']}"))
    return rows


def _unused_volumes(group: Any) -> str:
    """Returns a sentence on what the loss of their host means for ``group``, volumes that must stay together and
    that no service mounts: where they continue and from which copy, or why they cannot.
    """
    names = ", ".join(volume.get("DisplayName") or volume["Name"] for volume in group["Volumes"])
    if problem := group["Problem"]:
        return (
            f"Volume {names}, which no service mounts, cannot be moved: {problem['Cause']}; {problem['Remedy']}."
        )
    sources = sorted({volume["Source"] for volume in group["Volumes"]} - {"cache"})
    how = "without its data, as it is a cache"
    if sources:
        how = "from " + " and ".join(f"a {source}" for source in sources)
    if any(volume.get("IsMixed") for volume in group["Volumes"]):
        how += " that is not from the same moment as the volumes that it was used with"
    if any(volume["Source"] != "cache" and not volume.get("IsCurrent") for volume in group["Volumes"]):
        how += ", and loses the writes since then"
    return f"Volume {names}, which no service mounts, moves to {group['Hostname']} {how}."
