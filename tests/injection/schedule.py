"""Chooses the faults of a round from a seed.

- A round consists of phases of ten seconds. In each phase, each process has a few kinds of faults at a low rate.
  The kinds take turns, so that each process meets each kind within a minute.
- Each phase ends with an outage of three seconds on one host, in which all calls of one kind fail.
- In some phases a host's clock is wrong, or its etcd is frozen.
"""

import random
from collections.abc import Iterator, Sequence
from itertools import islice, product
from typing import NamedTuple

import msgspec
from injection.protocol import PROCESSES, FaultKind, FaultPlan

PHASE_S, OUTAGE_S = 10.0, 3.0
MAX_CLOCK_OFFSET_S = 90.0
_KINDS_AT_ONCE = 3
#: The share of calls that fail. Rare calls need a higher rate to fail at all.
_RATES = {
    FaultKind.DESCRIPTORS: 0.02,
    FaultKind.FORK: 0.3,
    FaultKind.THREAD: 0.3,
    FaultKind.PROGRAM: 0.2,
    FaultKind.NFT: 0.1,
    FaultKind.NETLINK: 0.03,
    FaultKind.ENGINE: 0.05,
    FaultKind.DISK: 0.02,
    FaultKind.SQLITE: 0.1,
    FaultKind.DNS: 0.5,
}
#: The manager and the gateway open few files, and only the users' requests make the gateway ask the engine.
_RATES_OF_CHILDREN = _RATES | {FaultKind.DESCRIPTORS: 0.1, FaultKind.ENGINE: 0.3}
_WRONG_CLOCK_SHARE, _FROZEN_ETCD_SHARE = 0.15, 0.2


class FaultStep(NamedTuple):
    """The plan of each host for ``duration_s``. ``frozen_etcd`` is the host whose etcd is frozen, or empty."""

    duration_s: float
    plans: dict[str, FaultPlan]
    frozen_etcd: str = ""


def schedule(seed: int, seconds: float, hosts: Sequence[str], managers: Sequence[str]) -> Iterator[FaultStep]:
    """Yields the steps of a round, which is rounded to whole phases."""
    choice = random.Random(seed)
    turns = {key: _in_turns(choice) for key in product(hosts, PROCESSES)}
    outages = _in_turns(choice)
    for _ in range(max(1, round(seconds / PHASE_S))):
        plans = {}
        for host in hosts:
            kinds = {process: islice(turns[host, process], _KINDS_AT_ONCE) for process in PROCESSES}
            rates = {process: {kind: _rate(process, kind) for kind in kinds[process]} for process in PROCESSES}
            is_clock_wrong = choice.random() < _WRONG_CLOCK_SHARE
            offset_s = choice.uniform(-MAX_CLOCK_OFFSET_S, MAX_CLOCK_OFFSET_S) if is_clock_wrong else 0.0
            plans[host] = FaultPlan(choice.getrandbits(32), rates, offset_s)
        frozen_etcd = choice.choice(managers) if choice.random() < _FROZEN_ETCD_SHARE else ""
        yield FaultStep(PHASE_S - OUTAGE_S, plans, frozen_etcd)
        host = choice.choice(hosts)
        yield FaultStep(OUTAGE_S, plans | {host: _with_outage(plans[host], next(outages))})


def _rate(process: str, kind: FaultKind) -> float:
    return (_RATES if process == "daemon" else _RATES_OF_CHILDREN)[kind]


def _in_turns(choice: random.Random) -> Iterator[FaultKind]:
    """Yields all kinds of faults again and again, each time in another order."""
    while True:
        yield from choice.sample(list(FaultKind), len(FaultKind))


def _with_outage(plan: FaultPlan, kind: FaultKind) -> FaultPlan:
    rates = {process: of_process | {kind: 1.0} for process, of_process in plan.rates.items()}
    return msgspec.structs.replace(plan, rates=rates)
