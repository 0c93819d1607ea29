"""The label with which a Compose file includes a host's path in the swarm's care, excludes it, or declares it a
cache. Pure.
"""

#: The mount's target follows this prefix. The source would not do: most sources have a variable, and Compose fills
#: no variable into a key.
PATH_LABEL_PREFIX = "pyswarm.path."
INCLUDE, EXCLUDE, CACHE = "include", "exclude", "cache=true"


def path_label(target: str, value: str) -> str:
    """Returns the label for the mount at ``target`` as users write it in a Compose file, in quotes, for a
    message.
    """
    return f"'{PATH_LABEL_PREFIX}{target}: {value}'"
