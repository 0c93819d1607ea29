"""The label with which a Compose file says what is done for a host's path. Pure."""

#: Followed by the mount's target, as Compose fills no variable into a key, and most sources have one.
PATH_LABEL_PREFIX = "pyswarm.path."
INCLUDE, EXCLUDE, CACHE = "include", "exclude", "cache=true"


def path_label(target: str, value: str) -> str:
    """The label as users write it, in quotes, for a message."""
    return f"'{PATH_LABEL_PREFIX}{target}: {value}'"
