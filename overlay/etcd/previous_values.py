"""Undoes the changes that a leader of the previous release, 0.9, makes to some values in etcd. Pure.

That release changes these values to hide them from still older hosts. This release writes them unchanged, which
0.9 reads too. So the next release can delete this module, and the field ``ServiceEntry.restricted_ports``.
"""

import msgspec
from msgspec.structs import replace

from pyswarm.common.types import Domain
from pyswarm.overlay.etcd.model import ServiceEntry

#: Precedes the values of encrypted networks, of their endpoints, and of the nodes of an encrypted swarm.
ENCRYPTED_PREFIX = b"encrypted:"
#: Follows the domains of a service that has domain options.
_OPTIONS_MARK = Domain("!")


def restored_service(entry: ServiceEntry) -> ServiceEntry:
    """Returns a service's entry without the mark after its domains, and with its restricted ports in ``ports``."""
    if entry.domains and entry.domains[-1] == _OPTIONS_MARK:
        entry = replace(entry, domains=entry.domains[:-1])
    if entry.restricted_ports is not msgspec.UNSET:
        entry = replace(entry, ports=entry.restricted_ports, restricted_ports=msgspec.UNSET)
    return entry
