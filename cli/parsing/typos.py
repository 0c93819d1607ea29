"""Finds the words that a user may have meant. Pure."""

from collections.abc import Iterable

#: The least similarity of a suggestion, from 0 to 1. It is the default of ``difflib``.
_MIN_SIMILARITY = 0.6


def nearest_words(typed: str, words: Iterable[str]) -> list[str]:
    """Returns the word that is most like ``typed``, several if they are equally near, or none if all are far."""
    similarities = {word: _similarity(typed.lower(), word) for word in words}
    best = max([_MIN_SIMILARITY, *similarities.values()])
    return sorted(word for word, similarity in similarities.items() if similarity == best)


def _similarity(typed: str, word: str) -> float:
    # Imported here, as only a mistake needs it.
    from difflib import SequenceMatcher

    # For difflib, swapped letters make a short word such as "ls" another word.
    return 1.0 if sorted(typed) == sorted(word) else SequenceMatcher(None, typed, word).ratio()
