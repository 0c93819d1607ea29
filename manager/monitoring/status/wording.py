"""Helpers for the texts of the problems in the status. Pure."""

#: The most nodes, services or other objects that a sentence names.
MAX_NAMED = 5


def sentence(text: str) -> str:
    """Returns the text with a capital first letter and one final full stop, or an empty string for an empty text.

    Do not use it for a text that begins with a name, whose spelling must stay.
    """
    return f"{text[:1].upper()}{text[1:].rstrip('.')}." if text else ""
