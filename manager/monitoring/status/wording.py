"""Helpers for the texts of the problems in the status. Pure."""

import re

#: The most nodes, services or other objects that a sentence names.
MAX_NAMED = 5
#: The ordinary words with which the swarm's own phrases begin. Any other first word may be the name of a host, a
#: service or a program.
_FIRST_WORD = re.compile(
    r"(a|add|all|an|another|any|ask|bring|cannot|change|check|continue|each|every|free|give|have|heartbeat|if|it"
    r"|its|make|most|no|none|not|nothing|only|open|port|remove|renewal|restore|rollback|run|see|set|some|task"
    r"|the|there|these|this|try|undo|update|upgrade|use|volume|wait) "
)


def sentence(text: str) -> str:
    """Returns the text with one final full stop, or an empty string for an empty text. The first letter becomes a
    capital only in an ordinary word, so that names keep their spelling.
    """
    if _FIRST_WORD.match(text):
        text = text[0].upper() + text[1:]
    return f"{text.rstrip('.')}." if text else ""


def instruction(advice: str) -> str:
    """Returns advice as a sentence. Advice never begins with a name, so its first letter is always a capital."""
    return sentence(advice[:1].upper() + advice[1:])
