"""The states that an engine reports for its containers."""

#: A container in one of these has a process, or is about to have one again.
RUNNING_STATES = frozenset({"running", "paused", "restarting"})
