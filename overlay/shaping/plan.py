"""Computes the operations that limit tasks' bandwidth, from the wanted limits and the kernel's state. Pure.

Each limited direction of a task has one ifb device with a token bucket, to which all of the task's interfaces are
redirected, so that they share one budget. This is set up at the host's end of the interfaces, out of reach of the
container's root. An ifb's alias names the network namespace that it serves; it is removed when that is gone.
"""

import hashlib
from collections.abc import Collection, Iterable, Mapping

import msgspec

ALIAS_PREFIX = "pyswarm-limit:"
_LATENCY_S = 0.05
_MIN_BURST_BYTES = 70_000  # an unsegmented packet may have 64 KiB


class BandwidthLimits(msgspec.Struct, frozen=True):
    """What a task may receive and send, in bits per second; 0 is unlimited."""

    ingress_bps: int = 0
    egress_bps: int = 0


class ContainerNetns(msgspec.Struct, frozen=True):
    """A container's network namespace, identified by one of its processes and by its inode, as process ids are
    reused."""

    pid: int
    inode: int

    @property
    def alias(self) -> str:
        """The alias that marks the namespace's devices."""
        return f"{ALIAS_PREFIX}{self.pid}:{self.inode}"


class TokenBucket(msgspec.Struct, frozen=True):
    """A token bucket: bytes per second, bytes at once, and bytes that wait before packets are dropped."""

    rate: int
    burst: int
    limit: int


class Ifb(msgspec.Struct, frozen=True):
    """A device to which packets are redirected. ``rate`` is that of its token bucket, 0 without one."""

    name: str
    index: int
    alias: str
    up: bool
    rate: int


class ShapedVeth(msgspec.Struct, frozen=True):
    """The host's end of a container's interface. ``redirects`` maps each direction to the index of the device to
    which it is redirected, 0 if there is none."""

    index: int
    redirects: dict[str, int]


class Op(msgspec.Struct, frozen=True):
    """One change."""


class RemoveIfb(Op, frozen=True, tag=True):
    """Removes an ifb."""

    name: str


class MakeIfb(Op, frozen=True, tag=True):
    """Makes an ifb with its token bucket."""

    name: str
    alias: str
    bucket: TokenBucket


class RedirectVeth(Op, frozen=True, tag=True):
    """Redirects one direction of an interface to an ifb."""

    veth: int
    way: str
    name: str


ShapingOp = RemoveIfb | MakeIfb | RedirectVeth

IN, OUT = "in", "out"
"""What the task receives, and what it sends."""


def parse_alias(alias: str) -> ContainerNetns | None:
    """Returns the namespace that a device with this alias serves; None if it is not ours."""
    pid, _, inode = alias.removeprefix(ALIAS_PREFIX).partition(":")
    ours = alias.startswith(ALIAS_PREFIX) and pid.isdecimal() and inode.isdecimal()
    return ContainerNetns(int(pid), int(inode)) if ours else None


def device_name(task_id: str, way: str) -> str:
    """Returns the name of the ifb for one direction of a task."""
    return f"psw{'r' if way == IN else 's'}{hashlib.sha256(task_id.encode()).hexdigest()[:10]}"


def bucket(bps: int) -> TokenBucket:
    """Returns the token bucket for so many bits per second."""
    rate = bps // 8
    burst = max(_MIN_BURST_BYTES, rate // 100)
    return TokenBucket(rate, burst, burst + int(rate * _LATENCY_S))


def plan_task(
    task_id: str,
    limits: BandwidthLimits,
    space: ContainerNetns,
    veths: Iterable[ShapedVeth],
    ifbs: Mapping[str, Ifb],
) -> list[ShapingOp]:
    """Returns the operations that a task's limits still need."""
    ops: list[ShapingOp] = []
    for way, bps in ((IN, limits.ingress_bps), (OUT, limits.egress_bps)):
        if not bps:
            continue
        name, want = device_name(task_id, way), bucket(bps)
        have = ifbs.get(name)
        index = 0
        if have is not None and have.up and have.rate == want.rate and have.alias == space.alias:
            index = have.index
        else:
            if have is not None:
                ops.append(RemoveIfb(name))
            ops.append(MakeIfb(name, space.alias, want))
        ops += [
            RedirectVeth(veth.index, way, name)
            for veth in veths
            if not index or veth.redirects.get(way, 0) != index
        ]
    return ops


def stray(ifbs: Iterable[Ifb], wanted: Collection[str], alive: Collection[ContainerNetns]) -> list[ShapingOp]:
    """Returns the removal of our devices whose container is gone; other devices are left alone."""
    return [
        RemoveIfb(ifb.name)
        for ifb in ifbs
        if ifb.name not in wanted and (space := parse_alias(ifb.alias)) is not None and space not in alive
    ]
