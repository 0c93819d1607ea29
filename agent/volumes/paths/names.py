"""The names of the entries in a user's directory that are not the user's data, such as pyswarm's staging
directories and ``lost+found``.
"""

import hashlib
import os

from pyswarm.common.types.replacement import KEPT_DIRECTORY

#: Begins the name of the directory in which new data waits until it is complete.
STAGING_PREFIX = ".pyswarm-incoming-"
#: Exists in a directory for as long as its entries are being exchanged.
EXCHANGE_DIRECTORY = ".pyswarm-exchange"
#: A new ext4 file system has this directory.
LOST_AND_FOUND = "lost+found"


def key_of(path: str) -> str:
    """Returns a short hash of the path, which stands for the path in the names of files."""
    return hashlib.sha256(os.fsencode(path)).hexdigest()[:16]


def staging_name(path: str) -> str:
    """Returns the name of the hidden directory in which restored or moved data for a host path waits until it is
    complete.
    """
    return STAGING_PREFIX + key_of(path)


def is_data(entry: os.DirEntry[str]) -> bool:
    """Returns whether an entry keeps its directory from counting as empty. Every entry does, except an empty
    ``lost+found`` and pyswarm's hidden directories for incoming and for replaced data.
    """
    if not entry.is_dir(follow_symlinks=False):
        return True
    if entry.name == LOST_AND_FOUND:
        return bool(os.listdir(entry))
    return not (entry.name == KEPT_DIRECTORY or entry.name.startswith(STAGING_PREFIX))
