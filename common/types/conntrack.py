"""How full a host's connection tracking table is. Made on request, never stored."""

from pyswarm.common.types.base import Object

_NEARLY_FULL = 0.8
#: The share of the limit from which a table counts as full. Entries expire all the time, so a table that drops
#: connections is seldom seen exactly at its limit.
_FULL = 0.95


class ConntrackUsage(Object, frozen=True):
    """How many entries a host's connection tracking table has, and how many it may have."""

    entries: int = 0
    #: 0 if there is no limit, or if it is not known.
    limit: int = 0

    @property
    def is_nearly_full(self) -> bool:
        """Whether the table is at least 80 % full, and so needs attention."""
        return 0 < self.limit * _NEARLY_FULL <= self.entries

    @property
    def is_full(self) -> bool:
        """Whether the connection tracking table is at least 95 % full, so that the kernel drops new connections or
        is about to.
        """
        return 0 < self.limit * _FULL <= self.entries

    @property
    def state(self) -> str:
        """The words "full" or "nearly full", for a message about a table that is at least nearly full."""
        return "full" if self.is_full else "nearly full"

    @property
    def remedy(self) -> str:
        """The advice to double the table's limit on the host, as a phrase that follows a colon."""
        return (
            f"run 'sysctl -w net.netfilter.nf_conntrack_max={2 * self.limit}', "
            "and keep that setting in /etc/sysctl.d"
        )

    def __str__(self) -> str:
        return (
            f"the connection tracking table is {self.state} ({self.entries} of {self.limit} entries), and at its "
            "limit the kernel drops new connections"
        )
