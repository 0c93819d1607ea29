"""Computes the operations that bring the kernel's network devices, routes, routing rules, XFRM policies and sysctl
settings to the desired state of the routing mesh. Pure.
"""

from collections import Counter
from collections.abc import Mapping

import msgspec

from pyswarm.overlay.transport.base import Transport
from pyswarm.overlay.transport.devices import plan_device
from pyswarm.overlay.types import names
from pyswarm.overlay.types.mesh import (
    DelPolicy,
    DelRoute,
    DelRule,
    KernelMesh,
    Mesh,
    MeshOp,
    MeshRoute,
    PutPolicy,
    PutRoute,
    PutRule,
    SetSetting,
)
from pyswarm.overlay.types.network import (
    CreateVxlan,
)


def plan_mesh(want: Mesh, have: KernelMesh, transport: Transport) -> tuple[list[MeshOp], list[MeshOp]]:
    """Returns the operations that turn the kernel's state ``have`` into ``want``, as two lists: those to apply
    before the mesh's nftables table is changed, and those to apply afterwards.

    This order ensures that a route exists before packets are forwarded to it, and is removed only when no new
    connection uses it.
    """
    before: list[MeshOp] = [DelPolicy(policy) for policy in sorted(have.policies - want.policies)]
    last: list[MeshOp] = []
    recreated = set()
    for name, wanted, held in zip(names.DEVICES, (want, want.encrypted), (have, have.encrypted), strict=True):
        first, removals = plan_device(name, wanted, held, transport)
        before += first
        last += removals
        if any(isinstance(op, CreateVxlan) for op in first):
            recreated.add(name)
    # A device that is recreated loses its routes and settings.
    new_routes, old_routes = _plan_routes(
        want.routes, frozenset(r for r in have.routes if r.device not in recreated)
    )
    before += new_routes
    before += _plan_settings(want, {key: value for key, value in have.settings.items() if key[0] not in recreated})
    rules = Counter(have.rules)
    before += [PutRule(rule) for rule in sorted(want.rules - rules.keys(), key=lambda r: -r.priority)]
    after: list[MeshOp] = [PutPolicy(policy) for policy in sorted(want.policies - have.policies)]
    after += [DelRule(rule) for rule in (rules - Counter(want.rules)).elements()]
    return before, [*after, *old_routes, *last]


def only_tasks_differ(first: Mesh, second: Mesh) -> bool:
    """Returns whether two desired states of the routing mesh differ at most in the parts that change with tasks:
    kernel routes, the mesh's nftables table, published ports and the HTTPS proxy's routes. `plan_tasks` can then
    compute the change without a full comparison with the kernel.
    """
    return _without_tasks(first) == _without_tasks(second)


def _without_tasks(mesh: Mesh) -> Mesh:
    return msgspec.structs.replace(mesh, routes=frozenset(), table=None, publications=(), proxy_routes=())


def plan_tasks(
    want: Mesh, known: Mesh, settings: Mapping[tuple[str, str], str]
) -> tuple[list[MeshOp], list[MeshOp]]:
    """Returns the changes of kernel routes and sysctl settings that lead from the routing mesh's applied state
    ``known`` to ``want``, when only tasks have changed. ``settings`` has the current sysctl values, by device and
    name.

    The first list is to be applied before the mesh's nftables table is changed, and the second afterwards.
    """
    before, after = _plan_routes(want.routes, known.routes)
    return [*before, *_plan_settings(want, settings)], after


def _plan_routes(want: frozenset[MeshRoute], have: frozenset[MeshRoute]) -> tuple[list[MeshOp], list[MeshOp]]:
    """Returns the operations that add or replace routes, and the operations that delete the unwanted routes which
    are not replaced.
    """
    new = want - have
    replaced = {route.key for route in new}
    return [PutRoute(route) for route in new], [DelRoute(r) for r in have - want if r.key not in replaced]


def _devices(want: Mesh) -> set[str]:
    return {link.device.name for link in (want.link, want.encrypted.link) if link is not None}


def _plan_settings(want: Mesh, have: Mapping[tuple[str, str], str]) -> list[MeshOp]:
    """Returns the operations that set the sysctl settings which differ from what the mesh needs.

    By design, packets arrive on the mesh's device although the route to their sender leads elsewhere. The reverse
    path filter would drop them, so on that device it is set to consider marks, and to 2 (loose), which outweighs a
    host-wide 1 (strict). ``route_localnet`` makes published ports answer at 127.0.0.1.
    """
    local = "1" if want.table is not None else "0"
    bridges = {device for device, _ in have if device in names.EGRESS_BRIDGES}
    wanted = {(bridge, "route_localnet"): local for bridge in bridges}
    if want.guard is not None and (bridges or want.table is not None):
        wanted |= _forwarding(bridges, want, have)
    for name in sorted(_devices(want)):
        wanted |= {(name, "rp_filter"): "2", (name, "src_valid_mark"): "1", (name, "route_localnet"): local}
    return [
        SetSetting(device, name, value)
        for (device, name), value in wanted.items()
        if have.get((device, name)) != value
    ]


def _forwarding(bridges: set[str], want: Mesh, have: Mapping[tuple[str, str], str]) -> dict[tuple[str, str], str]:
    """Returns the sysctl settings, by device and name, that let the host forward packets for tasks. Without them,
    tasks cannot reach the outside and published ports reach no task. ``have`` has the current settings.

    If forwarding is already enabled host-wide, or for one of the ``bridges`` or of the routing mesh's devices in
    use, the result enables it for each of these devices. Otherwise the result enables it host-wide. A host that
    leaves the swarm keeps these settings, as its Docker Engine needs them.
    """
    ours = bridges | (_devices(want) if want.table is not None else set())
    passes = any(have.get((device, "forwarding")) == "1" for device in ours)
    if passes or have.get(names.FORWARDING) == "1":
        return {(device, "forwarding"): "1" for device in ours}
    return {names.FORWARDING: "1"}
