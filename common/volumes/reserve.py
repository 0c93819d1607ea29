"""What a host's report of its free disk space means, and the words with which messages say so."""

from pyswarm.common.volumes.settings import MIB

#: Follows an amount of free space that a node has reported. That amount lacks the reserve, so ``df`` shows more.
BESIDE_RESERVE = "beside the reserve that volume-min-free sets"


def unreported_bytes(reported_bytes: int) -> int:
    """Returns by how much an amount of free space may differ from the reported one without a new report."""
    return max(abs(reported_bytes) // 20, 64 * MIB)
