"""How a node says that it cannot record its tasks.

The text takes the place of an engine error in the node's description, which managers of all releases act on. Its
beginning tells the two apart.
"""

DISK_NOT_WRITABLE = "disk not writable"


def disk_error(reason: str) -> str:
    """The message for users."""
    return f"{DISK_NOT_WRITABLE}: {reason}, so this node starts no tasks; running ones continue"
