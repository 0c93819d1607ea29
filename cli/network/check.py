"""``pyswarm network check``: whether all hosts reach each other through the tunnel and have all their settings."""

from typing import Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.base import command, pass_client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import emit, emit_lines, natural, table, template_of

#: With more hosts a matrix would be unreadable, so each gets a line that names those it does not reach.
MAX_COLUMNS = 12
_MAX_NAMED = 10


@command(
    "check",
    "pyswarm network check\npyswarm network check app back\npyswarm network check --format json",
    help="Check and repair the networks on all hosts. Each host also probes the other hosts and their "
    "containers. Fails if something is still broken.",
)
@click.argument("networks", metavar="[NETWORK...]", nargs=-1)
@click.option("-f", "--format", "form", help="'json' or a Go template")
@click.option("-q", "--quiet", is_flag=True, help="Print nothing unless something is still broken")
@pass_client
def check(client: Client, networks: tuple[str, ...], form: str | None, quiet: bool) -> None:
    """Check all hosts at once."""
    found = client.request("GET", "/pyswarm/networks/check", [("network", name) for name in networks])
    if form:
        emit(template_of(form).render(found))
    elif not quiet:
        emit_lines([*report_lines(found), "", verdict(found)])
    if wrong := troubles(found):
        raise CliError(f"the data plane is unhealthy: {'; '.join(wrong)}")


def _nodes(found: Any) -> list[Any]:
    return sorted(found["Nodes"], key=lambda node: natural(node["Hostname"]))


def _probes(node: Any) -> dict[str, Any]:
    return {probe["NodeID"]: probe for probe in node["Reached"]}


def matrix(found: Any) -> list[list[str]]:
    """The table of hosts by hosts: each cell is the way from the host on the left to the one above."""
    nodes = _nodes(found)
    rows = [["FROM \\ TO", *(node["Hostname"] for node in nodes)]]
    for node in nodes:
        probes = _probes(node)
        cells = []
        for other in nodes:
            probe = probes.get(other["NodeID"])
            if other is node:
                cells.append("-")
            elif node["Error"]:
                cells.append("?")
            elif probe is None:
                cells.append("unknown")
            else:
                cells.append(f"{probe['RttMs']:.2f} ms" if probe["Ok"] else probe["Error"])
        rows.append([node["Hostname"], *cells])
    return rows


def _summaries(found: Any) -> list[list[str]]:
    """One line for each host, for when there are too many for a matrix."""
    nodes = _nodes(found)
    names = {node["NodeID"]: node["Hostname"] for node in nodes}
    rows = [["FROM", "REACHES", "SLOWEST", "NOT"]]
    for node in nodes:
        good = [probe for probe in node["Reached"] if probe["Ok"]]
        bad = [f"{names.get(w['NodeID'], w['NodeID'])} ({w['Error']})" for w in node["Reached"] if not w["Ok"]]
        slowest = max(good, key=lambda probe: probe["RttMs"], default=None)
        rows.append(
            [
                node["Hostname"],
                f"{len(good)} of {len(nodes) - 1}",
                f"{slowest['RttMs']:.2f} ms ({names.get(slowest['NodeID'], '?')})" if slowest else "",
                _some(bad),
            ]
        )
    return rows


def _some(names: list[str]) -> str:
    more = len(names) - _MAX_NAMED
    return ", ".join(names[:_MAX_NAMED]) + (f" and {more} more" if more > 0 else "")


def report_lines(found: Any) -> list[str]:
    """The matrix, followed by the findings of each host."""
    nodes = _nodes(found)
    rows = matrix(found) if len(nodes) <= MAX_COLUMNS else _summaries(found)
    lines = table(rows).splitlines()
    for node in nodes:
        said = _findings_of(node)
        if said:
            lines += ["", f"{node['Hostname']}:", *(f"  {text}" for text in said)]
    return lines


def _findings_of(node: Any) -> list[str]:
    if node["Error"]:
        return [f"did not answer: {node['Error']}"]
    said = []
    for finding in node["Findings"]:
        network = f" ({finding['Network']})" if finding["Network"] else ""
        text = f"{finding['Kind']} {finding['What']}{network}: {finding['Text']}"
        said.append(
            f"repaired {_ago(finding['AgeSeconds'])}: {text}" if finding["Repaired"] else f"BROKEN: {text}"
        )
    if node["More"]:
        said.append(f"and {node['More']} more")
    return said


def _ago(age_s: float) -> str:
    return "just now" if age_s < 1 else f"{age_s:.0f} s ago"


def troubles(found: Any) -> list[str]:
    """Short descriptions of what is still broken; empty if all is well or was repaired."""
    nodes = _nodes(found)
    names = {node["NodeID"]: node["Hostname"] for node in nodes}
    silent = [node["Hostname"] for node in nodes if node["Error"]]
    lost = [
        f"{node['Hostname']} to {names.get(probe['NodeID'], probe['NodeID'])}"
        for node in nodes
        for probe in node["Reached"]
        if not probe["Ok"]
    ]
    unrepaired = [
        (node["Hostname"], finding) for node in nodes for finding in node["Findings"] if not finding["Repaired"]
    ]
    unanswered = [f"{finding['Network']}: {finding['Text']}" for _, finding in unrepaired if _is_path(finding)]
    broken = [host for host, finding in unrepaired if not _is_path(finding)]
    wrong = []
    if silent:
        wrong.append(f"no answer from {_some(silent)}")
    if lost:
        wrong.append(f"nothing comes through from {_some(lost)}")
    if unanswered:
        wrong.append(f"containers are not reached ({_some(list(dict.fromkeys(unanswered)))})")
    if broken:
        wrong.append(f"broken and not repaired on {_some(list(dict.fromkeys(broken)))}")
    return wrong


def _is_path(finding: Any) -> bool:
    """Whether the finding is about the way to a container of another host."""
    return bool(finding["Kind"] == "path" and finding["Network"])


def verdict(found: Any) -> str:
    """A line that summarises what was checked."""
    nodes = _nodes(found)
    probes = [probe for node in nodes for probe in node["Reached"]]
    good = sum(1 for probe in probes if probe["Ok"])
    compared = sum(node["Compared"] for node in nodes)
    asked = sum(node.get("Asked", 0) for node in nodes)  # missing from managers of the first release
    repaired = sum(1 for node in nodes for finding in node["Findings"] if finding["Repaired"])
    return (
        f"{good} of {len(nodes) * (len(nodes) - 1)} ways between {len(nodes)} hosts work, "
        f"{asked} probes of containers on other hosts, {compared} entries compared, "
        f"{repaired} repaired in the last five minutes"
    )
