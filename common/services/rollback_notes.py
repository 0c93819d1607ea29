"""The parts of an automatic rollback's status message that managers write and clients read. Pure.

The message ends with a note, which lists the older versions of secrets and configs to which the service has
returned, and the new restrictions that the service keeps.
"""

from collections.abc import Sequence

#: The message of an automatic rollback begins with this text.
ROLLED_BACK = "update rolled back"
_STAYS = "; stays with "


def note_of(kept: Sequence[str]) -> str:
    """Returns the note that lists what a service keeps, such as ``; stays with db@1``, or an empty string."""
    return _STAYS + "; ".join(kept) if kept else ""


def split_note(message: str) -> tuple[str, str]:
    """Returns a status message without its note, and the note, which is empty if the message has none."""
    cause, marker, kept = message.partition(_STAYS)
    return cause, marker + kept


def describes_task(note: str, task_id: str) -> bool:
    """Returns whether a note says how a task has ended. A note about the version of a secret or config does so for
    the task that has failed with the newer version.
    """
    return f"task {task_id} " in note
