"""What the texts of all problems share. Pure."""

#: How many nodes or services a sentence names.
MAX_NAMED = 5


def sentence(text: str) -> str:
    """A message as a sentence. Only for messages that do not begin with a name."""
    return f"{text[:1].upper()}{text[1:].rstrip('.')}." if text else ""
