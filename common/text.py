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
    """Returns ``text`` as one line without control characters, cut to ``max_chars``."""
    # Cut first as well, so that a huge text does not take long.
    return _REST.sub("", _SPACES.sub(" ", text[: max_chars * 2])).strip()[:max_chars]


def capitalized(text: str) -> str:
    """Returns ``text`` with a capital first letter. Unlike with ``str.capitalize``, the other letters stay."""
    return text[:1].upper() + text[1:]


def excerpt(text: str) -> str:
    """Returns the first 200 characters of untrusted text in a form that a message can quote: on one line, and with
    control characters escaped.
    """
    return escaped(_SPACES.sub(" ", text[:MAX_EXCERPT_CHARS]))


def escaped(text: str, keep: str = "") -> str:
    r"""Returns ``text`` with its control characters written out as JSON escapes such as ``\u001b``, except for the
    characters in ``keep``.
    """

    def written(match: re.Match[str]) -> str:
        return match[0] if match[0] in keep else f"\\u{ord(match[0]):04x}"

    return _REST.sub(written, text)


def has_control_characters(text: str) -> bool:
    """Returns whether the text has control characters, line separators, surrogates or marks that change the
    direction of writing.

    Unlike ``str.isprintable``, this accepts the spaces and joiners that are part of ordinary writing, such as the
    ideographic space and the Persian non-joiner.
    """
    return _REST.search(text) is not None


def abridged(names: Sequence[str], limit: int = 10) -> str:
    """Joins the first ``limit`` names with commas, and adds "and N more" if there are more."""
    more = len(names) - limit
    return ", ".join(names[:limit]) + (f" and {more} more" if more > 0 else "")


def is_number(text: str) -> bool:
    """Returns whether the text is a whole number in ASCII digits. ``int`` would also accept ``1_000``, white space
    around the number and digits of any script, which are probably mistakes.
    """
    return text.isascii() and text.isdigit()


def is_hostname(text: str) -> bool:
    """Returns whether a host may have this name: at most 253 ASCII letters, digits, ``-``, ``_`` and ``.``, which
    begin with neither ``-`` nor ``.``, and do not end with ``-``.
    """
    return len(text) <= MAX_HOSTNAME_CHARS and _HOSTNAME.fullmatch(text) is not None


def version_numbers(version: str) -> tuple[int, ...]:
    """Returns the first three numbers of a version, as a tuple for comparisons."""
    return tuple(int(number) for number in re.findall(r"\d+", version)[:3])
