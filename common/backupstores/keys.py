"""The swarm's recovery key, which opens the backups in its backup stores, and the keys that are derived from it.

Each derived key is an HMAC-SHA256 of a text under the recovery key as it is printed, so that ``openssl dgst
-hmac`` derives it too.
"""

import base64
import hashlib
import hmac
import os
import re

from pyswarm.common.errors import InvalidArgument

_PREFIX = "PYSWARM-RECOVERY-1-"
#: 25 bytes are 40 characters of base32, which then needs no padding. Base32 has no 0 and no 1, which look like
#: letters.
_KEY_BYTES = 25
_KEY = re.compile(_PREFIX + "[A-Z2-7]{40}")


def new_recovery_key() -> str:
    """Returns a new random recovery key, in the form in which it is printed."""
    return _PREFIX + base64.b32encode(os.urandom(_KEY_BYTES)).decode()


def parse_recovery_key(text: str) -> str:
    """Returns the recovery key in ``text``. Raises InvalidArgument if there is no key, or more than one.

    The key may have been copied with spaces, with line breaks or in lower case. The text may also be the whole
    output of ``pyswarm backup key``.
    """
    text = text.upper()
    if _KEY.fullmatch(key := "".join(text.split())):
        return key
    found: set[str] = set(re.findall(rf"{_KEY.pattern}\b", text))
    if len(found) > 1:
        raise InvalidArgument(f"this has {len(found)} different recovery keys: keep only that of the swarm")
    if not found:
        raise InvalidArgument(f"this is not a recovery key: one is {_PREFIX} and 40 letters and digits")
    return found.pop()


def derive(recovery_key: str, purpose: str) -> str:
    """Derives a key for one purpose from the recovery key. Its 64 hex digits reveal nothing about the recovery
    key, or about the keys for other purposes.
    """
    return hmac.new(recovery_key.encode(), purpose.encode(), hashlib.sha256).hexdigest()


def swarm_id(recovery_key: str) -> str:
    """Returns the ID under which a backup store knows the swarm, as several swarms may share a store. The ID is
    derived from the recovery key, but does not reveal it.
    """
    return derive(recovery_key, "swarm")[:16]


def is_swarm_id(text: str) -> bool:
    """Returns whether a text has the form of a result of ``swarm_id``."""
    return re.fullmatch("[0-9a-f]{16}", text) is not None


def repository_path(volume_id: str) -> str:
    """Returns the directory of a volume's restic repository, relative to the store."""
    return f"volumes/{volume_id}"


def repository_password(recovery_key: str, volume_id: str) -> str:
    """Returns restic's password for the repository of a volume, which is derived from the recovery key."""
    return derive(recovery_key, repository_path(volume_id))
