"""Helpers for the texts of the problems in the status. Pure."""

import re

from pyswarm.common.text import capitalized

#: The most nodes, services or other objects that a sentence names.
MAX_NAMED = 5
#: The ordinary words with which the swarm's own causes begin. Any other first word may be the name of a host, a
#: service or a program.
_FIRST_WORD = re.compile(
    r"(a|all|an|another|any|cannot|each|every|heartbeat|if|it|its|most|no|none|not|nothing|only|port|renewal"
    r"|restore|rollback|some|task|the|there|these|this|update|volume) "
)


def sentence(text: str) -> str:
    """Returns the text with one final full stop, or an empty string for an empty text. The first letter becomes a
    capital only in an ordinary word, so that names keep their spelling.
    """
    if _FIRST_WORD.match(text):
        text = capitalized(text)
    return f"{text.rstrip('.')}." if text else ""


def instruction(advice: str) -> str:
    """Returns advice as a sentence. Advice never begins with a name, so its first letter is always a capital."""
    return sentence(capitalized(advice))
