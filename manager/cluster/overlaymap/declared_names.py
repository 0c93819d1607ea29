"""Builds the entries of the overlay map that tell resolvers which short names each stack declares. Pure.

Such an entry is a service without networks and ports, which hosts of the previous release ignore.
"""

from hashlib import sha256

from pyswarm.manager.consensus.state import View
from pyswarm.overlay.etcd.model import ServiceEntry

#: Begins the ID of each such entry. No real service can have such an ID.
DECLARED_NAMES_PREFIX = "pyswarm.names."


def declared_names_entries(view: View) -> dict[str, ServiceEntry]:
    """Returns an entry for each stack that declares names, by the entry's ID."""
    entries = {}
    for declared in view.declared_names.values():
        # A stack's name may be any text, and the ID becomes a part of a key in etcd.
        entry_id = DECLARED_NAMES_PREFIX + sha256(declared.id.encode()).hexdigest()[:32]
        entries[entry_id] = ServiceEntry(entry_id, entry_id, stack=declared.id, declared_names=declared.names)
    return entries
