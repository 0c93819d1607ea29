"""Builds the message that tells a user who has pressed Ctrl-C whether anything was changed. This module imports
nothing, as it must be ready before all others.
"""

#: Subcommands that change nothing, and so can be stopped without a message. ``config`` stands for ``stack config``
#: and ``compose config``.
_READING = frozenset(
    {
        "capture",
        "config",
        "diff",
        "history",
        "inspect",
        "list",
        "logs",
        "ls",
        "ps",
        "services",
        "stats",
        "top",
        "why",
    }
)
_READING_ALONE = frozenset({"events", "info", "status", "version"})
_FLAGS_WITH_VALUE = frozenset({"-H", "--host", "-c", "--context", "--tlscacert", "--tlscert", "--tlskey"})


class ChangeCounter:
    """Counts the changes that this process has requested from the daemon, and knows whether one is still
    unanswered.
    """

    def __init__(self) -> None:
        self._made = 0
        #: The clients whose change is unanswered. Several may send at the same time.
        self._senders: set[object] = set()

    def began(self, sender: object) -> None:
        """Notes that the client ``sender`` is sending an API request which changes something."""
        self._senders.add(sender)

    def ended(self, sender: object, *, is_made: bool = True) -> None:
        """Notes that the daemon has answered the request of ``sender``, and whether it has made the change."""
        self._made += is_made
        self._senders.discard(sender)

    def left_behind(self, argv: list[str]) -> str:
        """Returns the message to print after Ctrl-C, which says whether changes were made. It is empty if no
        change was sent and the command line ``argv`` only reads.
        """
        if self._senders:
            return (
                "Interrupted: a change was under way, and may or may not have been made; check before repeating it"
            )
        if self._made:
            changes = "1 change" if self._made == 1 else f"{self._made} changes"
            return f"Interrupted after {changes}: the rest was not requested"
        return "" if _only_reads(argv) else "Interrupted: nothing was changed"


def _only_reads(argv: list[str]) -> bool:
    """Returns whether the command line ``argv`` asks for help, or names one of the commands that are listed as
    only reading, such as ``ls`` or ``logs``.
    """
    while argv and argv[0].startswith("-"):  # the flags of pyswarm itself
        argv = argv[2:] if argv[0] in _FLAGS_WITH_VALUE else argv[1:]
    group, verb = (*argv, "", "")[:2]
    return not group or group in _READING_ALONE or verb in _READING or "--help" in argv or "-h" in argv


CHANGES = ChangeCounter()
