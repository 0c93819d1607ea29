"""How a node reports that it cannot write its task state to disk.

The text replaces an engine error in the node's description, which managers of all releases act on. Its
beginning tells the two apart.
"""

DISK_NOT_WRITABLE = "disk not writable"


def disk_error(reason: str) -> str:
    """The message for users."""
    return f"{DISK_NOT_WRITABLE}: {reason}, so this node starts no tasks; running ones continue"
