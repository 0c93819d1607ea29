"""Describes what was missing, wrong or surplus in the kernel, for ``network check``. Pure.

For devices, FDB and neighbour entries and routing, the descriptions are made from the operations that repaired
them. For nftables tables and virtual IPs, they come from comparing the wanted content with the present content.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from pyswarm.common.types import Finding
from pyswarm.overlay.types.mesh import (
    MESH_DEVICE,
    DelAddr,
    DelPolicy,
    DelRoute,
    DelRule,
    KernelMesh,
    MeshOp,
    MeshRoute,
    MeshRule,
    PutAddr,
    PutPolicy,
    PutRoute,
    PutRule,
    SetSetting,
)
from pyswarm.overlay.types.network import (
    ClearBridgeNf,
    CreateBridge,
    CreateVxlan,
    DeleteLink,
    DelFdbMaster,
    DelFdbSelf,
    DelNeighbour,
    KernelNetwork,
    NetworkOp,
    PutFdbMaster,
    PutFdbSelf,
    PutNeighbour,
    SetLink,
    SetPortFlags,
)

MISSING, WRONG, SURPLUS, FAILED = "missing", "wrong", "surplus", "failed"
#: The most findings that are reported for one table. A table that was flushed may differ in thousands of lines.
MAX_LINES = 20


def network_findings(ops: Iterable[NetworkOp], have: KernelNetwork, network: str) -> list[Finding]:
    """Returns findings that describe what the operations ``ops`` repaired on a network. ``have`` is the kernel's
    state before them.
    """
    ops = list(ops)
    recreated = any(isinstance(op, CreateVxlan) for op in ops)
    found = [_link_finding(op, have.vxlan is not None, recreated) for op in ops]
    found += [_entry_finding(op, have.fdb_self, have.fdb_master, have.neighbours) for op in ops]
    return [Finding(kind, what, text, network) for kind, what, text in _distinct(found)]


def mesh_findings(ops: Iterable[MeshOp], have: KernelMesh) -> list[Finding]:
    """Returns findings that describe what the operations ``ops`` repaired in the routing mesh's devices, routing
    and settings. ``have`` is the kernel's state before them.
    """
    ops = list(ops)
    created = {op.device for op in ops if isinstance(op, CreateVxlan)}
    found = []
    for op in ops:
        name = getattr(op, "device", "")
        held = have if name == MESH_DEVICE else have.encrypted
        found.append(_link_finding(op, held.link is not None, name in created))
        found.append(_entry_finding(op, held.fdb, {}, held.neighbours))
    routes = {route.key for route in have.routes}
    for op in ops:
        match op:
            case PutAddr(device=device, addr=addr):
                found.append(("address", MISSING, f"{addr} on {device}"))
            case DelAddr(device=device, addr=addr):
                found.append(("address", SURPLUS, f"{addr} on {device}"))
            case PutRule(rule=rule):
                found.append(("rule", MISSING, _rule_text(rule)))
            case DelRule(rule=rule):
                found.append(("rule", SURPLUS, _rule_text(rule)))
            case PutRoute(route=route):
                found.append(("route", WRONG if route.key in routes else MISSING, _route_text(route)))
            case DelRoute(route=route):
                found.append(("route", SURPLUS, _route_text(route)))
            case PutPolicy(policy=policy):
                found.append(("rule", MISSING, f"the XFRM policy for {policy.subnet}"))
            case DelPolicy(policy=policy):
                found.append(("rule", SURPLUS, f"the XFRM policy for {policy.subnet}"))
            case SetSetting(device=device, name=name, value=value):
                if (seen := have.settings.get((device, name), value)) != value:
                    found.append(("setting", WRONG, f"net.ipv4.conf.{device}.{name} was {seen}"))
    return [Finding(kind, what, text) for kind, what, text in _distinct(found)]


def _distinct(found: Iterable[tuple[str, str, str] | None]) -> Iterator[tuple[str, str, str]]:
    return iter(dict.fromkeys(finding for finding in found if finding is not None))


def _link_finding(op: object, existed: bool, recreated: bool) -> tuple[str, str, str] | None:
    """Describes the fault of a network device that the operation ``op`` repairs, or returns None if it shows no
    such fault.

    The result has the kind of object (``device``), the problem (``missing``, ``wrong`` or ``surplus``) and a text
    for users, such as ``pswv7: MTU``. ``existed`` tells whether the VXLAN device was there before, and
    ``recreated`` whether it is being created, so that its deletion and setup are no faults of their own.
    """
    match op:
        case CreateVxlan(device=device):
            return "device", WRONG if existed else MISSING, device
        case CreateBridge(device=device):
            return "device", MISSING, device
        case DeleteLink(device=device) if not recreated:
            return "device", SURPLUS, device
        case SetLink(device=device, mtu=mtu, alias=alias, master=master, up=up) if not recreated:
            wrong = {"MTU": mtu, "mark": alias, "bridge": master, "down": up}
            return "device", WRONG, f"{device}: {', '.join(k for k, v in wrong.items() if v is not None)}"
        case SetPortFlags(device=device) if not recreated:
            return "device", WRONG, f"{device}: port settings"
        case ClearBridgeNf(device=device):
            return "device", WRONG, f"{device}: frames through iptables"
    return None


def _entry_finding(
    op: object, fdb: Mapping[str, str], ports: Mapping[str, bool], neighbours: Mapping[str, str]
) -> tuple[str, str, str] | None:
    """Describes the faulty FDB or neighbour entry that the operation ``op`` repairs, or returns None for other
    operations.

    The result has the kind of entry (``fdb`` or ``neighbour``), the problem (``missing``, ``wrong`` or
    ``surplus``) and a text for users. ``fdb``, ``ports`` and ``neighbours`` have the entries before the repair:
    the VXLAN device's FDB, the bridge's FDB for that device, and the neighbours.
    """
    match op:
        case PutFdbSelf(device=device, mac=mac, dst=dst):
            return "fdb", WRONG if mac in fdb else MISSING, f"{mac} behind {dst} on {device}"
        case DelFdbSelf(device=device, mac=mac):
            return "fdb", SURPLUS, f"{mac} behind {fdb.get(mac, '?')} on {device}"
        case PutFdbMaster(device=device, mac=mac):
            return "fdb", WRONG if mac in ports else MISSING, f"{mac} of the bridge's port {device}"
        case DelFdbMaster(device=device, mac=mac):
            return "fdb", SURPLUS, f"{mac} of the bridge's port {device}"
        case PutNeighbour(device=device, addr=addr, mac=mac):
            return "neighbour", WRONG if addr in neighbours else MISSING, f"{addr} is {mac} on {device}"
        case DelNeighbour(device=device, addr=addr):
            return "neighbour", SURPLUS, f"{addr} is {neighbours.get(addr, '?')} on {device}"
    return None


def _rule_text(rule: MeshRule) -> str:
    mark = f" mark {rule.mark:#x}/{rule.mask:#x}" if rule.mark else ""
    target = f" {rule.target}" if rule.target else ""
    return f"{rule.priority}:{' not' if rule.invert else ''}{mark} {rule.action}{target}"


def _route_text(route: MeshRoute) -> str:
    via = f" via {route.via}" if route.via else ""
    return f"{'default' if route.dst == '0.0.0.0' else route.dst}{via} in table {route.table}"  # noqa: S104


def listing_findings(table: str, wanted: str, seen: str | None) -> list[Finding]:
    """Returns a finding for each line in which the listing of an nftables table (``seen``) differs from the
    listing that was loaded (``wanted``), up to ``MAX_LINES``. ``seen`` is None if the table is missing.

    Call it only for listings that differ: if they have the same lines, it reports their order as wrong.
    """
    if seen is None:
        return [Finding("table", MISSING, table)]
    want, have = _lines(wanted), _lines(seen)
    found = [Finding("table", MISSING, f"{table} {chain}: {line}") for chain, line in _lines_not_in(want, have)]
    found += [Finding("table", SURPLUS, f"{table} {chain}: {line}") for chain, line in _lines_not_in(have, want)]
    # The same rules in another order have another effect.
    return found[:MAX_LINES] or [Finding("table", WRONG, f"{table}: order of its rules")]


def _lines_not_in(ours: list[tuple[str, str]], others: list[tuple[str, str]]) -> Iterator[tuple[str, str]]:
    """Yields the lines of ``ours`` that ``others`` lacks, counting duplicates."""
    left = Counter(others)
    for line in ours:
        if left[line]:
            left[line] -= 1
        else:
            yield line


def _lines(listing: str) -> list[tuple[str, str]]:
    """Returns the content lines of an nftables listing, each with the heading of the last chain, set, map or
    counter that began before the line.
    """
    chain, found = "", []
    for raw in listing.splitlines():
        line = raw.strip()
        if line.endswith("{") and line.startswith(("chain ", "set ", "map ", "counter ")):
            chain = line.removesuffix("{").strip()
        elif line and line != "}" and not line.startswith("table "):
            found.append((chain, line))
    return found


def vip_findings(
    wanted: Mapping[str, tuple[str, ...]], seen: Mapping[str, tuple[str, ...]] | None, task: str
) -> list[Finding]:
    """Returns a finding for each virtual IP that is missing, surplus or wrong in a container's nftables table, up
    to ``MAX_LINES``. ``seen`` is None if the table is missing.
    """
    if seen is None:
        return [Finding("vip", MISSING, f"the table of {task}")]
    found = [Finding("vip", MISSING, f"{vip} for {task}") for vip in wanted if vip not in seen]
    found += [Finding("vip", SURPLUS, f"{vip} for {task}") for vip in seen if vip not in wanted]
    for vip in wanted:
        if vip in seen and seen[vip] != wanted[vip]:
            leads = ", ".join(seen[vip]) or "nobody"
            found.append(Finding("vip", WRONG, f"{vip} for {task} leads to {leads}"))
    return found[:MAX_LINES]
