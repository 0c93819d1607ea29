"""The label ``pyswarm.path.TARGET`` of a service. It says how the swarm treats the host's path
that is mounted at TARGET: for example, the swarm backs up and recovers the path (``include``), leaves it alone
(``exclude``), or treats its data as disposable (``cache=true``). Pure.
"""

#: The mount's target follows this prefix. The source would not do: most sources have a variable, and Compose fills
#: no variable into a key.
PATH_LABEL_PREFIX = "pyswarm.path."
INCLUDE, EXCLUDE, CACHE = "include", "exclude", "cache=true"


def path_label(target: str, value: str) -> str:
    """Returns the text ``'pyswarm.path.TARGET: VALUE'``, with the quotes, for a message that suggests this label.
    In a Compose file, the label says whether the swarm backs up the host's path that is mounted at ``target``.
    """
    return f"'{PATH_LABEL_PREFIX}{target}: {value}'"
