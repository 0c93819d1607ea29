"""Finds free addresses of one network without scanning all of them."""

from collections import deque
from ipaddress import IPv4Address, IPv4Network

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import Network

#: The prefix that Docker engines before 28 use.
_MAC_PREFIX = "02:42:"


class AddressPool:
    """Tracks which addresses of one network are in use, and hands out the free ones in turn. So a freed address is
    seldom reused at once, while clients may still take it for its former owner.
    """

    def __init__(self, network: Network) -> None:
        self.network_id = network.id
        self.name = network.spec.name
        self.subnet = IPv4Network(network.subnet)
        self._shape = _shape(network)
        config = network.spec.ipam[0] if network.spec.ipam else None
        span = IPv4Network(config.ip_range) if config is not None and config.ip_range else self.subnet
        first, last = int(span.network_address), int(span.broadcast_address)
        self._first = max(first, int(self.subnet.network_address) + 1)
        self._last = min(last, int(self.subnet.broadcast_address) - 1)
        self._reserved = reserved_numbers(network)
        inside = sum(1 for number in self._reserved if self._first <= number <= self._last)
        self._range_capacity = max(self._last - self._first + 1 - inside, 0)
        self._overflow = overflow_numbers(network)
        self.capacity = self._range_capacity
        if self._overflow:
            self.capacity = len(self._overflow) - sum(number in self._overflow for number in self._reserved)
        self._holders: dict[int, str] = {}
        self._outside = 0
        #: The next address to try. Addresses are taken once round the range, beginning above the highest that a
        #: task has, and after that from the released addresses, oldest first.
        self._next = self._first
        self._unvisited = self._last - self._first + 1
        self._released: deque[int] = deque()

    def fits(self, network: Network) -> bool:
        """Returns whether the network still has the subnet, gateway and IPAM settings that the pool was made
        for.
        """
        return self._shape == _shape(network)

    @property
    def used(self) -> int:
        """How many of the addresses that the pool can hand out are in use."""
        if self._overflow:
            return len(self._holders) - sum(number in self._holders for number in self._reserved)
        return len(self._holders) - self._outside

    @property
    def full(self) -> bool:
        """Whether no address is left."""
        return self.used >= self.capacity

    def take(self, task_id: str) -> str | None:
        """Takes a free address for the task, and returns it with its mask. Returns None if the pool is full."""
        if self.full:
            return None
        if len(self._holders) - self._outside < self._range_capacity:
            number = self._free_number()
        else:
            number = next(n for n in self._overflow if n not in self._holders and n not in self._reserved)
            self._outside += 1
        self._holders[number] = task_id
        return f"{IPv4Address(number)}/{self.subnet.prefixlen}"

    def _free_number(self) -> int:
        """Returns the next free address as an integer. The range must not be full. Each address is passed over at
        most once in the first round and once per release, so on average this is cheap however full the pool is.
        """
        while self._unvisited:
            number = self._next if self._next <= self._last else self._first
            self._next = number + 1
            self._unvisited -= 1
            if number not in self._holders and number not in self._reserved:
                return number
        while True:
            number = self._released.popleft()
            if number not in self._holders:
                return number

    def hold(self, addr: str, task_id: str, *, virtual: bool = False) -> None:
        """Marks an address as in use by a task, or with ``virtual`` as a virtual IP or a fixed address."""
        number = _number(addr)
        usable = self._first <= number <= self._last and number not in self._reserved
        if number not in self._holders and not usable:
            self._outside += 1
        self._holders[number] = task_id
        # A new leader goes on after the highest address of a task, so that it seldom uses those that were just
        # freed.
        untouched = self._unvisited == self._last - self._first + 1
        if self._first <= number <= self._last and untouched and not virtual:
            self._next = max(self._next, number + 1)

    def release(self, addr: str, task_id: str) -> None:
        """Frees an address if this task still holds it."""
        number = _number(addr)
        if self._holders.get(number) == task_id:
            del self._holders[number]
            if self._first <= number <= self._last and number not in self._reserved:
                self._released.append(number)
            else:
                self._outside -= 1


def overflow_numbers(network: Network) -> range:
    """Returns, as integers, the addresses that are tried once the network's range is full.

    For a Compose project's network that is the whole subnet: its range was chosen for one host without virtual
    IPs, and releases before 0.8 ignored it. Other networks have none. Stack files cannot set a range.
    """
    has_range = any(config.ip_range not in ("", network.subnet) for config in network.spec.ipam)
    if not has_range or STACK_LABEL not in network.spec.labels:
        return range(0)
    subnet = IPv4Network(network.subnet)
    return range(int(subnet.network_address) + 1, int(subnet.broadcast_address))


def reserved_numbers(network: Network) -> set[int]:
    """Returns, as integers, the network's addresses that are never allocated: the gateway and the user's auxiliary
    addresses.
    """
    texts = [network.gateway, *(addr for c in network.spec.ipam for addr in c.auxiliary_addresses.values())]
    return {int(IPv4Address(text)) for text in texts if text}


def mac_of(addr: str) -> str:
    """Returns the MAC address for an IP address, such as ``02:42:0a:00:01:03`` for ``10.0.1.3/24``. It is as
    unique in its network as the IP address.
    """
    return _MAC_PREFIX + ":".join(f"{byte:02x}" for byte in IPv4Address(addr.partition("/")[0]).packed)


def planned_for(mac: str) -> IPv4Address | None:
    """Returns the IPv4 address that is encoded in a MAC address of the form ``02:42:...``, such as ``10.0.1.3``
    for ``02:42:0a:00:01:03``. Returns None for a MAC address with another prefix. This is the inverse of
    ``mac_of``.
    """
    if not mac.startswith(_MAC_PREFIX):
        return None
    return IPv4Address(bytes.fromhex(mac.removeprefix(_MAC_PREFIX).replace(":", "")))


def _number(addr: str) -> int:
    return int(IPv4Address(addr.partition("/")[0]))


def _shape(network: Network) -> tuple[object, ...]:
    return (network.subnet, network.gateway, network.spec.ipam)
