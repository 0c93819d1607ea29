"""Plans a tunnel device that connects the hosts themselves, as the routing mesh and replication have. Pure."""

from pyswarm.overlay.transport.base import Transport
from pyswarm.overlay.types.mesh import DelAddr, MeshDevice, MeshDeviceState, MeshOp, PutAddr
from pyswarm.overlay.types.network import DeleteLink, DelFdbSelf, DelNeighbour, PutFdbSelf, PutNeighbour


def plan_device(
    name: str, want: MeshDevice, have: MeshDeviceState, transport: Transport
) -> tuple[list[MeshOp], list[MeshOp]]:
    """Returns the operations that bring one VXLAN device, its address, and its FDB and neighbour entries to the
    desired state. The first list creates and updates. The second list removes, and is to be applied later.
    """
    link = want.link
    if link is None:
        return [], [] if have.link is None else [DeleteLink(name)]
    create, finish = transport.plan_device(link.device, have.link)
    if create:
        have = MeshDeviceState()
    before: list[MeshOp] = [*create]
    if link.addr not in have.addrs:
        before.append(PutAddr(name, link.addr))
    before += finish
    before += [PutFdbSelf(name, mac, dst) for mac, dst in want.fdb.items() if have.fdb.get(mac) != dst]
    before += [
        PutNeighbour(name, addr, mac) for addr, mac in want.neighbours.items() if have.neighbours.get(addr) != mac
    ]
    after: list[MeshOp] = [DelAddr(name, addr) for addr in sorted(have.addrs - {link.addr})]
    after += [DelNeighbour(name, addr) for addr in have.neighbours if addr not in want.neighbours]
    after += [DelFdbSelf(name, mac) for mac in have.fdb if mac not in want.fdb]
    return before, after
