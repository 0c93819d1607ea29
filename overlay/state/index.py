"""An index that finds the entries of a mapping by terms such as names. An update reindexes only the entries that
have changed.
"""

from collections.abc import Callable, Collection, Hashable, Iterable, Mapping
from typing import Generic, TypeVar

Key = TypeVar("Key", bound=Hashable)
Entry = TypeVar("Entry")
Term = TypeVar("Term", bound=Hashable)


class TermIndex(Generic[Key, Entry, Term]):
    """Indexes the entries of a mapping by search terms, such as names. ``terms_of`` returns the terms of an
    entry.
    """

    def __init__(self, terms_of: Callable[[Entry], Iterable[Term]]) -> None:
        self._terms_of = terms_of
        self._entries: Mapping[Key, Entry] = {}
        self._found: dict[Term, dict[Key, Entry]] = {}

    def __getitem__(self, term: Term) -> Collection[Entry]:
        """Returns all values of the indexed mapping that are found under this search key, such as a name."""
        return self._found.get(term, {}).values()

    def follow(self, entries: Mapping[Key, Entry]) -> set[Term]:
        """Updates the index to the entries of this mapping, and returns the terms whose entries have changed. The
        index keeps the mapping, so the caller must not change it afterwards.
        """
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
