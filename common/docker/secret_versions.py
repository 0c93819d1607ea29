"""How the versions of a secret or config are named. Pure.

The content behind an ID never changes, so hosts and tasks refer to a content by its ID alone. The first version
has the ID of the secret itself, and each later version has an ID of its own, such as ``ID.2``. Users call that
version ``tok@2``. A service that refers to ``tok`` follows the newest version, and a service that refers to
``tok@2`` stays with version 2.
"""

from pyswarm.common.text import is_number

_IN_ID = "."
_IN_NAME = "@"


def version_id(file_id: str, number: int) -> str:
    """Returns the ID of one version of the secret or config ``file_id``."""
    return file_id if number == 1 else f"{file_id}{_IN_ID}{number}"


def file_of(version: str) -> str:
    """Returns the ID of the secret or config to which the version with this ID belongs."""
    return version.partition(_IN_ID)[0]


def number_of(version: str) -> int:
    """Returns the number of a secret's or config's version, given the version's ID."""
    number = version.partition(_IN_ID)[2]
    return int(number) if is_number(number) else 1


def versioned(name: str, number: int) -> str:
    """Returns the name by which users refer to one version of a secret or config, such as ``tok@2``."""
    return f"{name}{_IN_NAME}{number}"


def split_name(name: str) -> tuple[str, int]:
    """Splits ``tok@2`` into ``tok`` and 2. For a name without a valid version number, returns the whole name and
    0.
    """
    base, _, number = name.partition(_IN_NAME)
    return (base, int(number)) if is_number(number) and len(number) < 10 and number[0] != "0" else (name, 0)
