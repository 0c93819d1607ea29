"""Remembers which packets this host has refused on one isolated network, by service name. Pure.

The kernel counts by address, and addresses are used again. So its counts are moved here every few seconds.
"""

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple, Self

from pyswarm.common.types.network import Party
from pyswarm.common.types.refusals import HostRefusal, HostRefusals
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.isolation.plan import LocalIsolation, endpoint_of
from pyswarm.overlay.state.isolation import Standing, party_of, standing_of

#: How long a line is kept after its last packet.
RETENTION_S = 7 * 24 * 3600.0
MAX_LINES = 1000
#: How many lines with a port one pair gets, so that a port scan does not displace the lines of other pairs.
MAX_PORTS = 20
_PROTOCOLS = {1: "icmp", 2: "igmp", 6: "tcp", 17: "udp", 132: "sctp"}


class CountedPackets(NamedTuple):
    """An element of the kernel's sets of refused packets. ``protocol`` is the number in the IP header."""

    source_addr: str
    target_addr: str
    protocol: int
    port: int
    packets: int


class _RecordKey(NamedTuple):
    source: Party
    target: Party
    protocol: str
    port: int


class RefusalRecord:
    """This host's record of refused packets on one network."""

    def __init__(self, network_id: str) -> None:
        self._network_id = network_id
        #: The last holder of each address. It stays when its container ends, whose packets may not be read yet.
        self._holders: dict[str, tuple[Party, Standing]] = {}
        #: The number of packets and the time of the last packet. The line with the oldest such time comes first.
        self._lines: dict[_RecordKey, tuple[int, float]] = {}
        self._lines_of_pair = Counter[tuple[Party, Party]]()
        self._overflowed_at_s: float | None = None

    @classmethod
    def restored(cls, report: HostRefusals, reported_at_s: float) -> Self:
        """Returns a record with the lines that `report` has returned at the time ``reported_at_s``."""
        record = cls(report.network_id)
        for line in report.refusals:
            key = _RecordKey(line.source, line.target, line.protocol, line.port)
            record._count(key, line.packets, reported_at_s - line.age_s)
        if report.has_overflowed:
            record._overflowed_at_s = reported_at_s
        return record

    def follow(self, wanted: LocalIsolation, state: OverlayState) -> None:
        """Notes who has the network's addresses now."""
        listed = [endpoint for endpoint in state.endpoints.values() if endpoint.network_id == self._network_id]
        for endpoint in (*listed, *(endpoint_of(member, self._network_id, state) for member in wanted.members)):
            self._holders[endpoint.addr] = party_of(state, endpoint), standing_of(state, endpoint, wanted.settings)

    def add(self, counted: Iterable[CountedPackets], now_s: float, *, has_overflowed: bool = False) -> int:
        """Records what the kernel has counted, and returns the number of recorded packets.

        Packets between containers that may reach each other are left out. The kernel counts them if a bridge has
        flooded them to other ports too.
        """
        if has_overflowed:
            self._overflowed_at_s = now_s
        total = 0
        for found in counted:
            source, source_standing = self._holder_of(found.source_addr)
            target, target_standing = self._holder_of(found.target_addr)
            if source_standing and target_standing and source_standing.reaches(target_standing):
                continue
            # The multicast of a shared service is refused only at ports that have no owner yet.
            if source_standing and source_standing.is_shared:
                continue
            key = _RecordKey(source, target, _PROTOCOLS.get(found.protocol, str(found.protocol)), found.port)
            self._count(key, found.packets, now_s)
            total += found.packets
        return total

    def _holder_of(self, addr: str) -> tuple[Party, Standing | None]:
        return self._holders.get(addr) or (Party(name=addr), None)

    def _count(self, key: _RecordKey, packets: int, now_s: float) -> None:
        if key not in self._lines and self._lines_of_pair[key.source, key.target] >= MAX_PORTS:
            key = key._replace(port=0)
        if key not in self._lines:
            self._lines_of_pair[key.source, key.target] += 1
        earlier, _ = self._lines.pop(key, (0, now_s))
        self._lines[key] = earlier + packets, now_s
        if len(self._lines) > MAX_LINES:
            self._remove(next(iter(self._lines)))
            self._overflowed_at_s = now_s

    def _remove(self, key: _RecordKey) -> None:
        del self._lines[key]
        self._lines_of_pair -= Counter({(key.source, key.target): 1})

    def report(self, now_s: float) -> HostRefusals:
        """Forgets the lines that are older than `RETENTION_S`, and returns the others."""
        for key in [key for key, (_, at_s) in self._lines.items() if now_s - at_s > RETENTION_S]:
            self._remove(key)
        refusals = tuple(HostRefusal(*key, packets, now_s - at_s) for key, (packets, at_s) in self._lines.items())
        has_overflowed = self._overflowed_at_s is not None and now_s - self._overflowed_at_s <= RETENTION_S
        return HostRefusals(self._network_id, refusals, has_overflowed)
