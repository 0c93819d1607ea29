"""Plants a bug in a function, which then raises for one object."""

import pkgutil
from typing import Any

import pytest

from pyswarm.common.runtime.failures import FailureRecord

#: The name of the object that a bug strikes, unless the test gives another text.
CURSED = "cursed"


class Bug:
    """Makes the function at the dotted path ``target`` below ``pyswarm.manager`` raise while ``is_active``,
    whenever ``marker`` is in the ``repr`` of its arguments. ``hits`` counts the exceptions.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch, target: str, marker: str = CURSED) -> None:
        self.is_active, self.hits = True, 0
        real = pkgutil.resolve_name(f"pyswarm.manager.{target}")

        def buggy(*args: Any, **options: Any) -> Any:
            if self.is_active and marker in repr(args):
                self.hits += 1
                raise ZeroDivisionError("planted")
            return real(*args, **options)

        monkeypatch.setattr(f"pyswarm.manager.{target}", buggy)


def failing(failures: FailureRecord) -> set[tuple[str, ...]]:
    """Returns the name of each failing part, with the kind and the ID of its object."""
    return {(part.part, *(part.failed_object or ())) for part in failures.failing()}
