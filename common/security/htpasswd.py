"""Reads a secret with users and the hashes of their passwords, as Apache's ``htpasswd`` writes it. Pure."""

import re
from typing import Final

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.system.text_files import text_of

MAX_USERS: Final = 1_000
#: The highest costs of bcrypt and SHA-crypt, at which a hash takes about a second. A login waits for one hash of
#: every other domain whose passwords are being guessed.
MAX_BCRYPT_COST: Final = 14
MAX_SHA_ROUNDS: Final = 1_000_000

_BCRYPT = re.compile(r"\$2[aby]\$(0[4-9]|[1-3][0-9])\$[./A-Za-z0-9]{53}")
_SHA_CRYPT = re.compile(
    r"\$(?:5(?=.*\$.{43}$)|6(?=.*\$.{86}$))\$(?:rounds=([1-9][0-9]{3,8})\$)?[./A-Za-z0-9]{1,16}\$[./A-Za-z0-9]+"
)


def read_htpasswd(data: bytes) -> dict[str, str]:
    """Parses an htpasswd file, and returns the password hash of each user.

    Raises InvalidArgument if the file is invalid or not supported, for example because a hash is neither bcrypt
    nor SHA-crypt. The message is meant to follow the secret's name, and quotes none of its users or hashes.
    """
    users: dict[str, str] = {}
    for number, line in enumerate(_text(data).splitlines(), 1):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        user, _, rest = line.strip().partition(":")
        hashed = rest.partition(":")[0]  # a comment may follow
        if not user or user in users:
            raise InvalidArgument(f"has {'the same user again' if user else 'no user'} in line {number}")
        _check_hash(hashed, number)
        users[user] = hashed
    if not users:
        raise InvalidArgument("has no user: add the output of 'htpasswd -nB USER'")
    if len(users) > MAX_USERS:
        raise InvalidArgument(f"has {len(users)} users, at most {MAX_USERS} are allowed")
    return users


def _text(data: bytes) -> str:
    try:
        return text_of(data)
    except UnicodeDecodeError as exc:
        raise InvalidArgument("is no text in UTF-8: it must have the output of 'htpasswd -nB USER'") from exc


def _check_hash(hashed: str, line: int) -> None:
    if found := _BCRYPT.fullmatch(hashed):
        if int(found[1]) > MAX_BCRYPT_COST:
            raise InvalidArgument(
                f"has bcrypt's cost {found[1]} in line {line}, at most {MAX_BCRYPT_COST} is allowed"
            )
    elif found := _SHA_CRYPT.fullmatch(hashed):
        if int(found[1] or 0) > MAX_SHA_ROUNDS:
            raise InvalidArgument(f"has {found[1]} rounds in line {line}, at most {MAX_SHA_ROUNDS} are allowed")
    elif hashed.startswith("$$"):
        raise InvalidArgument(f"has $$ in line {line}: write each $ once, as a secret's file is not interpolated")
    else:
        raise InvalidArgument(
            f"has no USER:HASH with bcrypt or SHA-crypt in line {line}: make the line with 'htpasswd -nB USER'"
        )
