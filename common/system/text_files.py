"""Decodes text files as editors and shells save them."""

import codecs


def is_utf16(content: bytes) -> bool:
    """Returns whether a file's content begins with a byte-order mark of UTF-16."""
    return content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))


def text_of(content: bytes, errors: str = "strict") -> str:
    """Decodes UTF-8, or UTF-16 with a byte-order mark as PowerShell's ``>`` writes it, without the mark. Raises
    UnicodeDecodeError; ``errors`` is the handler for bytes that are not UTF-8."""
    if is_utf16(content):
        return content.decode("utf-16")
    return content.decode("utf-8-sig", errors)
