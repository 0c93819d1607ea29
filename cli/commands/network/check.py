"""``pyswarm network check``: reports whether all hosts reach each other through the overlay, and whether their
network settings are intact.
"""

from collections import Counter
from collections.abc import Collection
from typing import Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import emit, emit_lines, natural, table, template_of
from pyswarm.common.text import abridged

#: The most hosts that are shown as a matrix. With more, each host gets one line that sums up its probes of the
#: other hosts.
MAX_COLUMNS = 12


@command(
    "check",
    "pyswarm network check\npyswarm network check app back\npyswarm network check --format json",
    help="Check and repair the networks on all hosts. Each host also probes the other hosts, with "
    "full-size packets on each transport, and their containers. Fails if something is still broken.",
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


def _transports(probe: Any) -> list[str]:
    """Returns the names of the transports that worked in a probe of another host, each with the path's MTU if that
    is too small.
    """
    working = []
    for transport in probe.get("Transports", ()):
        if transport["Ok"]:
            mtu = f" (MTU {transport['PathMtu']})" if transport["PathMtu"] < transport["Mtu"] else ""
            working.append(transport["Name"] + mtu)
    return working


def matrix(found: Any) -> list[list[str]]:
    """Returns the rows of a table with a row and a column for each host. A cell has the result of the probe from
    the row's host to the column's host.
    """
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
                working = f"{probe['RttMs']:.2f} ms {'+'.join(_transports(probe))}".rstrip()
                cells.append(working if probe["Ok"] else probe["Error"])
        rows.append([node["Hostname"], *cells])
    return rows


def _summaries(found: Any) -> list[list[str]]:
    """Returns a table with one row for each host: how many hosts it reaches, the slowest of them, and those that
    it does not reach. It replaces the matrix in a large swarm.
    """
    nodes = _nodes(found)
    names = {node["NodeID"]: node["Hostname"] for node in nodes}
    rows = [["FROM", "REACHES", "SLOWEST", "NOT"]]
    for node in nodes:
        good = [probe for probe in node["Reached"] if probe["Ok"]]
        failed = [probe for probe in node["Reached"] if not probe["Ok"]]
        bad = [f"{names.get(probe['NodeID'], probe['NodeID'])} ({probe['Error']})" for probe in failed]
        slowest = max(good, key=lambda probe: probe["RttMs"], default=None)
        rows.append(
            [
                node["Hostname"],
                f"{len(good)} of {len(nodes) - 1}",
                f"{slowest['RttMs']:.2f} ms ({names.get(slowest['NodeID'], '?')})" if slowest else "",
                abridged(bad),
            ]
        )
    return rows


def transport_rows(found: Any) -> list[list[str]]:
    """Returns a table that says from which hosts to which others each transport works. Hosts with the same
    destinations share a row. The table is empty if the check ``found`` reports no working transport.
    """
    names = {node["NodeID"]: node["Hostname"] for node in _nodes(found)}
    targets: dict[tuple[str, str], set[str]] = {}
    for node in _nodes(found):
        for probe in node["Reached"]:
            for transport in _transports(probe):
                targets.setdefault((transport, node["NodeID"]), set()).add(probe["NodeID"])
    # Hosts that all use a transport to each other have the same destinations if each counts itself.
    alike = Counter((transport, frozenset({source, *to})) for (transport, source), to in targets.items())
    groups: dict[tuple[str, frozenset[str]], set[str]] = {}
    for (transport, source), to in targets.items():
        mutual = (transport, frozenset({source, *to}))
        groups.setdefault(mutual if alike[mutual] > 1 else (transport, frozenset(to)), set()).add(source)
    rows = [[transport, _hosts(sources, names), _hosts(to, names)] for (transport, to), sources in groups.items()]
    return [["TRANSPORT", "FROM", "TO"], *sorted(rows, key=lambda row: row[0])] if rows else []


def _hosts(node_ids: Collection[str], names: dict[str, str]) -> str:
    """Returns a short text that names these hosts, or "all" or "all but ..." if they are more than half of the
    swarm.
    """
    others = [name for node_id, name in names.items() if node_id not in node_ids]
    if len(others) < len(names) / 2:
        return f"all but {abridged(others)}" if others else "all"
    return abridged(sorted((names.get(node_id, node_id) for node_id in node_ids), key=natural))


def report_lines(found: Any) -> list[str]:
    """Returns the lines of the report of ``network check``: a table of which hosts reach each other, in a large
    swarm also a table of the working transports, and then what each host has found broken or has repaired.
    """
    nodes = _nodes(found)
    is_small = len(nodes) <= MAX_COLUMNS
    lines = table(matrix(found) if is_small else _summaries(found)).splitlines()
    if not is_small and (rows := transport_rows(found)):
        lines += ["", *table(rows).splitlines()]
    # In a large swarm, one narrow path gives all other hosts the same finding.
    groups: dict[tuple[str, tuple[str, ...]], list[str]] = {}
    for node in nodes:
        if findings := tuple(_findings_of(node)):
            groups.setdefault((node["NodeID"] if is_small else "", findings), []).append(node["Hostname"])
    for (_, findings), hostnames in groups.items():
        lines += ["", f"{abridged(hostnames)}:", *(f"  {text}" for text in findings)]
    return lines


def _findings_of(node: Any) -> list[str]:
    if node["Error"]:
        return [f"did not answer: {node['Error']}"]
    lines = []
    for finding in node["Findings"]:
        network = f" ({finding['Network']})" if finding["Network"] else ""
        text = f"{finding['Kind']} {finding['What']}{network}: {finding['Text']}"
        lines.append(
            f"repaired {_ago(finding['AgeSeconds'])}: {text}" if finding["Repaired"] else f"BROKEN: {text}"
        )
    if node["More"]:
        lines.append(f"and {node['More']} more")
    return lines


def _ago(age_s: float) -> str:
    return "just now" if age_s < 1 else f"{age_s:.0f} s ago"


def troubles(found: Any) -> list[str]:
    """Returns short descriptions of what the check has found still broken; empty if all is well or was
    repaired.
    """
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
    narrow = [host for host, finding in unrepaired if finding["Kind"] == "mtu"]
    broken = [host for host, finding in unrepaired if not _is_path(finding) and finding["Kind"] != "mtu"]
    wrong = []
    if silent:
        wrong.append(f"no answer from {abridged(silent)}")
    if lost:
        wrong.append(f"nothing comes through from {abridged(lost)}")
    if unanswered:
        wrong.append(f"containers are not reached ({abridged(list(dict.fromkeys(unanswered)))})")
    if narrow:
        wrong.append(
            f"large packets from {abridged(list(dict.fromkeys(narrow)))} are lost, as an MTU is too small"
        )
    if broken:
        wrong.append(f"broken and not repaired on {abridged(list(dict.fromkeys(broken)))}")
    return wrong


def _is_path(finding: Any) -> bool:
    """Returns whether a finding is about a failed probe of a container on another host."""
    return bool(finding["Kind"] == "path" and finding["Network"])


def verdict(found: Any) -> str:
    """Returns the last line of the report of ``network check``. It counts the working paths between hosts, the
    probes of containers on other hosts, the kernel's network entries that were compared with the desired state,
    and the recent repairs.
    """
    nodes = _nodes(found)
    probes = [probe for node in nodes for probe in node["Reached"]]
    good = sum(1 for probe in probes if probe["Ok"])
    compared = sum(node["Compared"] for node in nodes)
    asked = sum(node["Asked"] for node in nodes)
    repaired = sum(1 for node in nodes for finding in node["Findings"] if finding["Repaired"])
    return (
        f"{good} of {len(nodes) * (len(nodes) - 1)} ways between {len(nodes)} hosts work, "
        f"{asked} probes of containers on other hosts, {compared} entries compared, "
        f"{repaired} repaired in the last five minutes"
    )
