"""Computes the operations that limit tasks' bandwidth, from the wanted limits and the kernel's state. Pure.

- Each limited direction of a task has one ifb device (intermediate functional block) with a token bucket. All of
  the task's veth interfaces are redirected to that device, so that they share one budget.
- The redirection is set up at the host's end of the interfaces, out of reach of the container's root.
- An ifb's alias names the network namespace that it serves. The ifb is removed when that namespace is gone.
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
        """The interface alias that marks the ifb devices which limit this namespace."""
        return f"{ALIAS_PREFIX}{self.pid}:{self.inode}"


class TokenBucket(msgspec.Struct, frozen=True):
    """The parameters of a token bucket filter, which limits bandwidth: ``rate`` in bytes per second, ``burst`` as
    the bytes that may pass at once, and ``limit`` as the bytes that may queue before packets are dropped.
    """

    rate: int
    burst: int
    limit: int


class Ifb(msgspec.Struct, frozen=True):
    """An ifb device in the kernel, to which packets are redirected to limit their bandwidth. ``rate`` is the rate
    of its token bucket in bytes per second, or 0 without one.
    """

    name: str
    index: int
    alias: str
    up: bool
    rate: int


class ShapedVeth(msgspec.Struct, frozen=True):
    """The host's end of a container's veth pair. ``redirects`` maps each direction of the container's traffic
    (``"in"`` or ``"out"``) to the index of the device to which tc redirects it to limit its bandwidth. A direction
    that is not redirected has 0 or no entry.
    """

    index: int
    redirects: dict[str, int]


class Op(msgspec.Struct, frozen=True):
    """The base class of the operations that change bandwidth limits in the kernel."""


class RemoveIfb(Op, frozen=True, tag=True):
    """The operation that deletes an ifb device, which limits one direction of a task's traffic."""

    name: str


class MakeIfb(Op, frozen=True, tag=True):
    """The operation that creates an ifb device whose token bucket limits one direction of a task's traffic."""

    name: str
    alias: str
    bucket: TokenBucket


class RedirectVeth(Op, frozen=True, tag=True):
    """The operation that redirects one direction (``way``) of a container's interface to the ifb device ``name``,
    which limits its bandwidth.
    """

    veth: int
    way: str
    name: str


ShapingOp = RemoveIfb | MakeIfb | RedirectVeth

IN, OUT = "in", "out"
"""What the task receives, and what it sends."""


def parse_alias(alias: str) -> ContainerNetns | None:
    """Returns the container namespace that an ifb device's alias names, or None if pyswarm has not set this
    alias.
    """
    pid, _, inode = alias.removeprefix(ALIAS_PREFIX).partition(":")
    ours = alias.startswith(ALIAS_PREFIX) and pid.isdecimal() and inode.isdecimal()
    return ContainerNetns(int(pid), int(inode)) if ours else None


def device_name(task_id: str, way: str) -> str:
    """Returns the name of the ifb device that limits the bandwidth of what a task receives (``way`` is ``"in"``)
    or sends (``"out"``).
    """
    return f"psw{'r' if way == IN else 's'}{hashlib.sha256(task_id.encode()).hexdigest()[:10]}"


def bucket(bps: int) -> TokenBucket:
    """Returns the token bucket parameters that limit traffic to ``bps`` bits per second."""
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
    """Returns the operations that are still needed to apply a task's bandwidth limits: creating or replacing its
    ifb devices, and redirecting its interfaces to them.
    """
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
    """Returns the operations that delete pyswarm's ifb devices which are not ``wanted`` by name and whose
    namespace is not ``alive``. Other programs' devices are left alone.
    """
    ops: list[ShapingOp] = []
    for ifb in ifbs:
        if ifb.name in wanted:
            continue
        netns = parse_alias(ifb.alias)
        if netns is not None and netns not in alive:
            ops.append(RemoveIfb(ifb.name))
    return ops
