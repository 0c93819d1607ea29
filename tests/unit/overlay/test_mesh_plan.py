"""The mesh's plan: any kernel reaches the desired state in one pass."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace
from support.mesh_plans import WEB, desired, endpoint, state

from pyswarm.common.types import Finding
from pyswarm.overlay.etcd.model import PublishedPort
from pyswarm.overlay.mesh.operations import only_tasks_differ, plan_mesh, plan_tasks
from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types import names
from pyswarm.overlay.types.findings import mesh_findings
from pyswarm.overlay.types.mesh import (
    DelAddr,
    DelRoute,
    DelRule,
    KernelMesh,
    Mesh,
    MeshOp,
    MeshRoute,
    MeshRule,
    PutAddr,
    PutRoute,
    PutRule,
    SetSetting,
)
from pyswarm.overlay.types.network import (
    CreateVxlan,
    DeleteLink,
    DelFdbSelf,
    DelNeighbour,
    PutFdbSelf,
    PutNeighbour,
    SetLink,
    VxlanLink,
    VxlanParams,
)


def apply(have: KernelMesh, ops: list[MeshOp]) -> KernelMesh:
    """Returns the kernel after ``ops``, with their side effects."""
    for op in ops:
        match op:
            case DeleteLink():
                have = KernelMesh(
                    rules=have.rules, settings={k: v for k, v in have.settings.items() if k[0] != "pswin"}
                )
            case CreateVxlan():
                assert have.link is None
                link = VxlanLink(op.device, 9, op.params, op.mtu, False, op.alias, 0, None, op.mac)
                own = {("pswin", name): "0" for name in ("rp_filter", "src_valid_mark", "route_localnet")}
                own["pswin", "forwarding"] = have.settings.get(("all", "forwarding"), "0")
                have = replace(have, link=link, settings={**have.settings, **own})
            case SetLink(mtu=mtu, alias=alias, up=up):
                assert have.link is not None
                link = have.link
                changes = {"mtu": mtu, "alias": alias, "up": up}
                have = replace(have, link=replace(link, **{k: v for k, v in changes.items() if v is not None}))
            case PutAddr(addr=addr):
                have = replace(have, addrs=have.addrs | {addr})
            case DelAddr(addr=addr):
                have = replace(have, addrs=have.addrs - {addr})
            case PutFdbSelf(mac=mac, dst=dst):
                have = replace(have, fdb={**have.fdb, mac: dst})
            case DelFdbSelf(mac=mac):
                have = replace(have, fdb={k: v for k, v in have.fdb.items() if k != mac})
            case PutNeighbour(addr=addr, mac=mac):
                have = replace(have, neighbours={**have.neighbours, addr: mac})
            case DelNeighbour(addr=addr):
                have = replace(have, neighbours={k: v for k, v in have.neighbours.items() if k != addr})
            case PutRule(rule=rule):
                have = replace(have, rules=(*have.rules, rule))
            case DelRule(rule=rule):
                rules = list(have.rules)
                rules.remove(rule)
                have = replace(have, rules=tuple(rules))
            case PutRoute(route=route):
                assert have.link is not None
                assert have.link.up
                have = replace(have, routes=(*(r for r in have.routes if r.key != route.key), route))
            case DelRoute(route=route):
                have = replace(have, routes=tuple(r for r in have.routes if r != route))
            case SetSetting(device=device, name=name, value=value):
                each = {k: value for k in have.settings if (device, name) == names.FORWARDING and k[1] == name}
                have = replace(have, settings={**have.settings, **each, (device, name): value})
    return have


def settled(want: Mesh, have: KernelMesh) -> KernelMesh:
    before, after = plan_mesh(want, have, Vxlan())
    return apply(apply(have, before), after)


ENGINE = {("pswgw", "route_localnet"): "0", ("pswgw", "forwarding"): "1", names.FORWARDING: "1"}
flags = st.sampled_from(["0", "1"])
engines = st.builds(
    lambda own, every: {**ENGINE, ("pswgw", "forwarding"): own, names.FORWARDING: every}, flags, flags
)
indexes = st.integers(1, 5)
addrs = indexes.map(names.mesh_addr)
macs = indexes.map(names.mesh_mac)
hosts = indexes.map(lambda n: f"192.0.2.{n}")
rules = st.builds(
    MeshRule,
    priority=st.sampled_from([100, 101, 112, 4500]),
    action=st.sampled_from(["lookup", "goto", "nop"]),
    target=st.sampled_from([0, 4500, names.TASKS_TABLE]),
    mark=st.sampled_from([0, 0x2000]),
)
routes = st.builds(
    MeshRoute,
    table=st.sampled_from([254, names.TASKS_TABLE, names.TASKS_TABLE + 2]),
    dst=addrs | st.sampled_from(["10.0.0.2", "0.0.0.0"]),
    via=st.just("") | addrs,
)
links = st.builds(
    VxlanLink,
    name=st.just(names.DEVICE),
    index=st.just(9),
    params=st.builds(VxlanParams, vni=st.just(4095), local=hosts, port=st.just(4789), link_index=st.just(2)),
    mtu=st.sampled_from([1400, 1450]),
    up=st.booleans(),
    alias=st.sampled_from(["", names.ALIAS]),
    master_index=st.just(0),
    flags=st.none(),
    mac=macs,
)
kernels = st.builds(
    KernelMesh,
    link=links,
    addrs=st.frozensets(addrs, max_size=2),
    fdb=st.dictionaries(macs, hosts | st.just("?"), max_size=3),
    neighbours=st.dictionaries(addrs, macs, max_size=3),
    rules=st.lists(rules, max_size=4).map(tuple),
    routes=st.lists(routes, max_size=4, unique_by=lambda r: r.key).map(tuple),
    settings=st.builds(
        lambda engine, own: {**engine, ("pswin", "rp_filter"): "1", ("pswin", "forwarding"): own}, engines, flags
    ),
) | st.builds(KernelMesh, rules=st.lists(rules, max_size=3).map(tuple), settings=engines)
meshes = st.just(Mesh()) | st.builds(
    desired,
    st.builds(
        lambda eps, nodes: state(*eps, nodes=nodes),
        st.lists(
            st.builds(endpoint, st.integers(2, 9), st.integers(1, 4), ready=st.booleans()),
            max_size=5,
            unique_by=lambda e: e.addr,
        ),
        st.integers(1, 4),
    ),
)


@given(meshes, kernels)
@settings(max_examples=200)
def test_any_kernel_reaches_the_desired_mesh_once(want: Mesh, have: KernelMesh) -> None:
    done = settled(want, have)
    assert plan_mesh(want, done, Vxlan()) == ([], []), "a second look finds nothing to do"
    assert frozenset(done.rules) == want.rules
    assert len(done.rules) == len(want.rules)
    assert frozenset(done.routes) == want.routes
    assert (done.link is None) == (want.link is None)
    if want.link is not None and done.link is not None:
        assert (done.fdb, done.neighbours, done.addrs) == (want.fdb, want.neighbours, {want.link.addr})
        assert (done.link.mac, done.link.params, done.link.up) == (
            want.link.device.mac,
            want.link.device.params,
            True,
        )
    assert done.settings["pswgw", "route_localnet"] == ("0" if want.table is None else "1")


@given(meshes, meshes)
def test_a_change_of_tasks_alone_needs_no_look_at_the_kernel(known: Mesh, want: Mesh) -> None:
    have = settled(known, KernelMesh(settings=ENGINE))
    if only_tasks_differ(known, want):
        planned = plan_tasks(want, known, have.settings)
        assert [set(ops) for ops in planned] == [set(ops) for ops in plan_mesh(want, have, Vxlan())]
    else:
        assert (known.guard, known.fdb) != (want.guard, want.fdb)


def test_a_route_exists_before_it_is_used_and_is_removed_after() -> None:
    want = desired(state(endpoint(2, 2)))
    before, after = plan_mesh(want, KernelMesh(settings=ENGINE), Vxlan())
    assert after == []
    kinds = [type(op) for op in before]
    assert kinds.index(CreateVxlan) < kinds.index(PutRoute) < kinds.index(PutRule)
    before, after = plan_mesh(Mesh(), settled(want, KernelMesh(settings=ENGINE)), Vxlan())
    assert {type(op) for op in before} == {SetSetting}
    assert {DelRule, DelRoute, DeleteLink} == {type(op) for op in after}


@pytest.mark.parametrize("published", [(WEB,), ()])
def test_a_host_with_an_egress_bridge_forwards_packets(published: tuple[PublishedPort, ...]) -> None:
    """``net.ipv4.ip_forward`` was set to 0, which the kernel applies to each device."""
    want = desired(state(endpoint(2, 1), web=published))
    have = settled(want, KernelMesh(settings=ENGINE))
    off = apply(have, [SetSetting("all", "forwarding", "0")])
    before, after = plan_mesh(want, off, Vxlan())
    assert (before, after) == ([SetSetting("all", "forwarding", "1")], [])
    assert mesh_findings(before, off) == [Finding("setting", "wrong", "net.ipv4.conf.all.forwarding was 0")]
    # The host's owner has allowed forwarding for some devices only.
    some = apply(off, [SetSetting("pswgw", "forwarding", "1")])
    assert settled(want, some).settings["all", "forwarding"] == "0"


def test_forwarding_is_left_alone_where_the_cluster_does_not_need_it() -> None:
    off = {("all", "forwarding"): "0"}
    for want in (desired(state(web=())), Mesh()):
        assert settled(want, KernelMesh(settings=off)).settings["all", "forwarding"] == "0"
    left = {**ENGINE, ("pswgw", "forwarding"): "0", **off}
    assert settled(Mesh(), KernelMesh(settings=left)).settings["all", "forwarding"] == "0"


def test_a_device_recreated_has_its_settings_at_once() -> None:
    want = desired(state())
    have = settled(want, KernelMesh(settings=ENGINE))
    assert have.link is not None
    other = replace(have, link=replace(have.link, mac="0e:fe:00:00:00:09"))
    assert plan_mesh(want, settled(want, other), Vxlan()) == ([], [])
