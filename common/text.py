"""Sanitizes untrusted text for storage and for terminals."""

import re
from collections.abc import Sequence

# C0, DEL and C1 control characters, separators that end a line, and marks that change the direction of writing.
_UNSAFE = r"\x00-\x1f\x7f-\x9f\u2028-\u2029\u202a-\u202e\u2066-\u2069\ud800-\udfff"
_SPACES = re.compile(r"[\t\n\v\f\r\x85\u2028\u2029]+")
_REST = re.compile(f"[{_UNSAFE}]")
_HOSTNAME = re.compile(r"[A-Za-z0-9_](?:[A-Za-z0-9_.-]*[A-Za-z0-9_.])?")
MAX_HOSTNAME_CHARS = 253
MAX_EXCERPT_CHARS = 200


def one_line(text: str, max_chars: int) -> str:
    """``text`` as one line without control characters, cut to ``max_chars``."""
    # Cut first as well, so that a huge text does not take long.
    return _REST.sub("", _SPACES.sub(" ", text[: max_chars * 2])).strip()[:max_chars]


def excerpt(text: str) -> str:
    """The part of somebody's text that a message quotes, on the message's one line."""
    return escaped(_SPACES.sub(" ", text[:MAX_EXCERPT_CHARS]))


def escaped(text: str, keep: str = "") -> str:
    """``text`` with its control characters written out (``\\u001b``, which JSON reads back), but for ``keep``."""

    def written(match: re.Match[str]) -> str:
        return match[0] if match[0] in keep else f"\\u{ord(match[0]):04x}"

    return _REST.sub(written, text)


def has_control_characters(text: str) -> bool:
    """Returns whether ``escaped`` would change the text. Unlike ``str.isprintable``, this accepts the spaces and
    joiners that are part of ordinary writing, such as the ideographic space and the Persian non-joiner."""
    return _REST.search(text) is not None


def abridged(names: Sequence[str], limit: int = 10) -> str:
    """The first ``limit`` names, and how many more there are."""
    more = len(names) - limit
    return ", ".join(names[:limit]) + (f" and {more} more" if more > 0 else "")


def is_number(text: str) -> bool:
    """Whether the text is a whole number in plain digits. ``int`` would also accept ``1_000``, white space around
    the number and digits of any script, which are probably mistakes."""
    return text.isascii() and text.isdigit()


def is_hostname(text: str) -> bool:
    """Whether a host may have this name: letters, digits, ``-``, ``_`` and ``.``, as on Linux."""
    return len(text) <= MAX_HOSTNAME_CHARS and _HOSTNAME.fullmatch(text) is not None
