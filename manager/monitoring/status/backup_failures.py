"""Chooses the remedy for a backup, or a copy of backups, from the causes of its failure. Pure."""

from collections.abc import Collection

from pyswarm.common.causes import ErrorCause

#: The first cause that an error has chooses the remedy.
_REMEDIES = {
    ErrorCause.NO_ROOM: "Free some space in the place that the error names.",
    ErrorCause.NO_ANSWER: "Make sure that the node or backup store that the error names is up and can be reached.",
    ErrorCause.NO_PAUSE: "Choose a time at which the volume's containers may be paused.",
    ErrorCause.DAMAGE: (
        "Files of the volume's backups are damaged or missing, so check the disk or bucket that has them."
    ),
}


def failure_remedy(causes: Collection[ErrorCause]) -> str:
    """Returns a sentence that says what to do about an error with these causes."""
    return next(
        (remedy for cause, remedy in _REMEDIES.items() if cause in causes), "Correct what the error names."
    )
