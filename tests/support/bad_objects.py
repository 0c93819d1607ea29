"""Makes one object bad, by planting a bug that only this object meets."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from pyswarm.common.runtime.failures import FAILURES

if TYPE_CHECKING:  # The overlay's child processes would start more slowly with pytest.
    import pytest


def with_bug(function: Callable[..., Any], text: str) -> Callable[..., Any]:
    """Returns a function that raises if ``text`` is in its arguments, and otherwise calls ``function``."""

    def call(*args: Any, **kwargs: Any) -> Any:
        if text in repr((args, kwargs)):
            raise ValueError(f"a planted bug has met {text}")
        return function(*args, **kwargs)

    return call


def plant_bug(monkeypatch: "pytest.MonkeyPatch", owner: object, name: str, text: str) -> None:
    """Makes a function of a module or class raise whenever ``text`` is in its arguments."""
    monkeypatch.setattr(owner, name, with_bug(getattr(owner, name), text))


def failing_objects() -> set[tuple[str, str] | None]:
    """Returns the kind and ID of each object for which a part of this process fails. None is a whole part."""
    return {part.failed_object for part in FAILURES.failing()}
