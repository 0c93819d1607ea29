"""Works out where a DNS name leads, from all records of its zone, following CNAMEs and wildcards. Pure."""

from collections.abc import Collection, Iterable, Iterator

from pyswarm.common.text import abridged
from pyswarm.manager.resources.zones.protocol import RecordSet

#: The types that decide where a visitor of a name is sent.
_ADDRESS_TYPES = ("CNAME", "A", "AAAA")
#: The longest chain of aliases that is followed. Resolvers limit such chains too.
_MAX_CHAIN = 16


def name_and_parents(name: str) -> Iterator[str]:
    """Yields the name, and then each name above it."""
    while name:
        yield name
        name = name.partition(".")[2]


def described(record: RecordSet) -> str:
    """Returns the type and the values of a record set, as messages show them."""
    return f"{record.type} {abridged(record.values)}"


class ZoneRecords:
    """Answers questions about names from the records that were read from a DNS zone, following aliases and
    wildcards. ``created`` are the names whose A records the swarm has created.
    """

    def __init__(self, zone: str, records: Iterable[RecordSet], created: Collection[str]) -> None:
        self._zone = zone
        self._created = created
        self._by_name: dict[str, dict[str, RecordSet]] = {}
        for record in records:
            self._by_name.setdefault(record.name, {})[record.type] = record

    def get(self, name: str, record_type: str) -> RecordSet | None:
        """Returns the name's own record set of this type."""
        return self._by_name.get(name, {}).get(record_type)

    def values(self, name: str, record_type: str) -> tuple[str, ...]:
        """Returns the values of the name's own records of this type."""
        record = self.get(name, record_type)
        return record.values if record is not None else ()

    def address_records(self, name: str) -> list[RecordSet]:
        """Returns the name's own CNAME, A and AAAA record sets."""
        own = self._by_name.get(name, {})
        return [own[record_type] for record_type in _ADDRESS_TYPES if record_type in own]

    def is_proxied(self, name: str) -> bool:
        """Returns whether the name's own CNAME, A or AAAA records are behind the DNS provider's reverse proxy,
        such as Cloudflare's.
        """
        return any(record.is_proxied for record in self.address_records(name))

    def detour(self, name: str) -> RecordSet | None:
        """Returns the record that sends resolvers elsewhere for the name: the NS record of a delegated subzone, a
        DNAME above the name, or the name's own CNAME. Returns None if there is none.
        """
        for owner in reversed(list(self._up_to_apex(name))):
            if owner != self._zone and (delegation := self.get(owner, "NS")):
                return delegation
            if owner != name and (subtree_alias := self.get(owner, "DNAME")):
                return subtree_alias
        return self.get(name, "CNAME")

    def final_name(self, name: str, planned: Collection[str]) -> str:
        """Returns the name whose addresses a visitor of ``name`` gets, after all aliases and wildcards of this
        zone. The ``planned`` names count as having addresses. Returns an empty string if a delegation or a DNAME
        is in the way, or if the search ends at a CNAME, as in a loop or a very long chain.
        """
        last = self._chain(name, planned)[-1]
        return "" if self.detour(last) else last

    def proxied_wildcard(self, name: str) -> str:
        """Returns the nearest wildcard with CNAME, A or AAAA records above the name, if that wildcard or its
        target is behind the DNS provider's reverse proxy, such as Cloudflare's. Otherwise returns an empty string.
        An unproxied wildcard that the swarm has created is passed over, as it is not the user's choice.
        """
        for wildcard in self._wildcards_above(name):
            if not self.address_records(wildcard):
                continue
            if any(self.is_proxied(link) for link in self._chain(wildcard, ())):
                return wildcard
            if wildcard not in self._created:
                break
        return ""

    def reaches(self, wildcard: str, name: str) -> bool:
        """Returns whether the wildcard would answer for the name without the records that the swarm has created. A
        record of any type ends a wildcard, for the record's name and for all names below it. Only the records of
        the name itself, and of the names between it and the wildcard's parent, are considered.
        """
        for owner in name_and_parents(name):
            if owner == wildcard.removeprefix("*."):
                return True
            types = set(self._by_name.get(owner, ()))
            if owner in self._created:
                types.discard("A")
            if types:
                return False
        return False

    def _chain(self, name: str, planned: Collection[str]) -> list[str]:
        """Returns the name, and the targets and wildcards that a resolver passes after it."""
        chain: list[str] = []
        while name and name not in chain and len(chain) < _MAX_CHAIN:
            chain.append(name)
            name = self._next_name(name, planned)
        return chain

    def _next_name(self, name: str, planned: Collection[str]) -> str:
        """Returns the target of the name's CNAME, or else the wildcard that answers for the name, or an empty
        string.
        """
        if detour := self.detour(name):
            return detour.values[0] if detour.type == "CNAME" else ""
        if name not in planned and name not in self._by_name:
            for wildcard in self._wildcards_above(name):
                if (wildcard in planned or wildcard in self._by_name) and self.reaches(wildcard, name):
                    return wildcard
        return ""

    def _wildcards_above(self, name: str) -> Iterator[str]:
        """Yields the wildcards that could cover the name, the nearest one first."""
        for parent in self._up_to_apex(name.removeprefix("*.").partition(".")[2]):
            yield f"*.{parent}"

    def _up_to_apex(self, name: str) -> Iterator[str]:
        for owner in name_and_parents(name):
            if owner == self._zone or owner.endswith(f".{self._zone}"):
                yield owner
