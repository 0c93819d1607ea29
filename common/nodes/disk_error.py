"""How a node reports that it cannot write its task state to disk.

The text goes into the field for an engine's error in the node's description, because the managers act
on that field. An error of the engine takes precedence. The cause beside the text tells the two apart.
"""

DISK_NOT_WRITABLE = "disk not writable"


def disk_error(reason: str) -> str:
    """Returns the message which tells users that a node starts no tasks, because its disk is not writable for this
    reason.
    """
    return f"{DISK_NOT_WRITABLE}: {reason}, so this node starts no tasks; running ones continue"
