"""Damages the Raft log of a lab's manager."""

from support.lab import Lab


def damage_log(lab: Lab, host: str) -> None:
    """Inverts a byte near the start of a manager's log. The host's daemon must be stopped."""
    journal = min((lab.datadir / host / "pyswarm/manager/raft").glob("journal-*.log"))
    content = bytearray(journal.read_bytes())
    content[80] ^= 0xFF
    journal.write_bytes(content)
