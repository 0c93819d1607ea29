"""How the versions of a secret or config are named. Pure.

What an id stands for never changes, so hosts and tasks refer to a content by its id alone. The first version has
the id of the secret itself, each later one an id of its own, ``ID.2``. Users call it ``tok@2``. A service that
refers to ``tok`` follows the newest version, one that refers to ``tok@2`` stays with that one.
"""

from pyswarm.common.text import is_number

_IN_ID = "."
_IN_NAME = "@"


def version_id(file_id: str, number: int) -> str:
    """The id of one version of the secret or config ``file_id``."""
    return file_id if number == 1 else f"{file_id}{_IN_ID}{number}"


def file_of(version: str) -> str:
    """The id of the secret or config that has the version with this id."""
    return version.partition(_IN_ID)[0]


def number_of(version: str) -> int:
    """The number of the version with this id."""
    number = version.partition(_IN_ID)[2]
    return int(number) if is_number(number) else 1


def versioned(name: str, number: int) -> str:
    """The name of one version."""
    return f"{name}{_IN_NAME}{number}"


def split_name(name: str) -> tuple[str, int]:
    """``tok@2`` -> ``tok`` and 2; for a name that stands for no particular version, the name and 0."""
    base, _, number = name.partition(_IN_NAME)
    return (base, int(number)) if is_number(number) and len(number) < 10 and number[0] != "0" else (name, 0)
