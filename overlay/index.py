"""Finds entries by what they belong to, and follows changes at the cost of what has changed."""

from collections.abc import Callable, Collection, Hashable, Iterable, Mapping
from typing import Generic, TypeVar

Key = TypeVar("Key", bound=Hashable)
Entry = TypeVar("Entry")
Term = TypeVar("Term", bound=Hashable)


class TermIndex(Generic[Key, Entry, Term]):
    """The entries of a mapping by their terms, such as names. ``terms_of`` returns those of an entry."""

    def __init__(self, terms_of: Callable[[Entry], Iterable[Term]]) -> None:
        self._terms_of = terms_of
        self._entries: Mapping[Key, Entry] = {}
        self._found: dict[Term, dict[Key, Entry]] = {}

    def __getitem__(self, term: Term) -> Collection[Entry]:
        """Returns all entries with this term."""
        return self._found.get(term, {}).values()

    def follow(self, entries: Mapping[Key, Entry]) -> set[Term]:
        """Has the entries of this mapping from now on, which nobody changes any more. Returns the terms that have
        other entries than before."""
        before, self._entries = self._entries, entries
        changed: set[Term] = set()
        for key, entry in before.items():
            if entries.get(key) != entry:
                for term in {*self._terms_of(entry)}:
                    found = self._found[term]
                    del found[key]
                    if not found:
                        del self._found[term]
                    changed.add(term)
        for key, entry in entries.items():
            if before.get(key) != entry:
                for term in self._terms_of(entry):
                    self._found.setdefault(term, {})[key] = entry
                    changed.add(term)
        return changed
