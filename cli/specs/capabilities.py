"""Combines ``--cap-add`` and ``--cap-drop`` as Docker does. Pure."""

from collections.abc import Iterable

_ALL, _RESET = "ALL", "RESET"


def normalized(names: Iterable[str]) -> set[str]:
    """Returns the names of capabilities in their full form: ``net_admin`` becomes ``CAP_NET_ADMIN``. ALL and RESET
    get no prefix.
    """
    found = {name.strip().upper() for name in names}
    return {name if name in (_ALL, _RESET) or name.startswith("CAP_") else f"CAP_{name}" for name in found}


def effective(add: Iterable[str], drop: Iterable[str]) -> tuple[list[str], list[str]]:
    """Returns the sorted lists of capabilities to add and to drop.

    ALL replaces all other names in its list, and a capability that is in both lists is added.
    """
    added, dropped = _simplified(normalized(add)), _simplified(normalized(drop))
    return sorted(added), sorted(dropped - added)


def contradictory(add: Iterable[str], drop: Iterable[str]) -> list[str]:
    """Returns the capabilities that one command both adds and drops, other than ALL and RESET. Docker would add
    them.
    """
    return sorted((normalized(add) & normalized(drop)) - {_ALL, _RESET})


def _simplified(names: set[str]) -> set[str]:
    """Returns only ALL if the names contain it, and otherwise the names without RESET."""
    return {_ALL} if _ALL in names else names - {_RESET}


def updated(
    present: tuple[Iterable[str], Iterable[str]], add: Iterable[str], drop: Iterable[str]
) -> tuple[list[str], list[str]]:
    """Returns the capabilities that a service adds and drops after an update. ``present`` are its two lists before
    the update.

    Adding a capability that was dropped only undoes the drop, and dropping a capability that was added only undoes
    the addition. It takes a second update to add or drop it. RESET empties its list first.
    """
    added, dropped = (normalized(names) for names in present)
    to_add, to_drop = normalized(add), normalized(drop)
    added = set() if _RESET in to_add else added
    dropped = set() if _RESET in to_drop else dropped
    to_add, to_drop = to_add - {_RESET}, to_drop - {_RESET} - to_add
    back_to_default = to_drop & added
    added -= back_to_default
    dropped |= to_drop - back_to_default
    taken_back = to_add & dropped
    dropped -= taken_back
    added |= to_add - taken_back
    return effective(added, dropped)
