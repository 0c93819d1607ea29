"""How full a host's connection tracking table is. Made on request, never stored."""

from pyswarm.common.types.base import Object

_NEARLY_FULL = 0.8
#: Entries expire all the time, so a table that drops connections is seldom seen exactly at its limit.
_FULL = 0.95


class ConntrackUsage(Object, frozen=True):
    """``limit`` is 0 if there is none, or if it is not known."""

    entries: int = 0
    limit: int = 0

    @property
    def is_nearly_full(self) -> bool:
        """Whether it needs attention; also true if it is full."""
        return 0 < self.limit * _NEARLY_FULL <= self.entries

    @property
    def is_full(self) -> bool:
        """Whether the kernel drops new connections, or is about to."""
        return 0 < self.limit * _FULL <= self.entries

    @property
    def state(self) -> str:
        """In words, for a table that is at least nearly full."""
        return "full" if self.is_full else "nearly full"

    @property
    def remedy(self) -> str:
        """What to do on the host, to follow a colon."""
        return (
            f"run 'sysctl -w net.netfilter.nf_conntrack_max={2 * self.limit}', "
            "and keep that setting in /etc/sysctl.d"
        )

    def __str__(self) -> str:
        return (
            f"the connection tracking table is {self.state} ({self.entries} of {self.limit} entries), and at its "
            "limit the kernel drops new connections"
        )
