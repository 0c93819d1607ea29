"""Chooses the remedy for a backup, or a copy of backups, from the error with which it has failed. Pure."""

from pyswarm.common.backupstores.damage import tells_of_damage

#: Phrases in the errors of backup stores, of nodes and of the kernel, in lower case.
_SIGNS_OF_NO_SPACE = (" is full", "no room for", "no space left", "quota exceeded")
_SIGNS_OF_NO_ANSWER = ("cannot reach", "does not answer", "the node is down")


def failure_remedy(error: str) -> str:
    """Returns a sentence that says what to do about the error. It names only a cause that the error names."""
    if any(sign in error.lower() for sign in _SIGNS_OF_NO_SPACE):
        return "Free some space in the place that the error names."
    if any(sign in error.lower() for sign in _SIGNS_OF_NO_ANSWER):
        return "Make sure that the node or backup store that the error names is up and can be reached."
    if "no pause is allowed" in error:
        return "Choose a time at which the volume's containers may be paused."
    if tells_of_damage(error):
        return "Files of the volume's backups are damaged or missing, so check the disk or bucket that has them."
    return "Correct what the error names."
