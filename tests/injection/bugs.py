"""Plants bugs in the functions of this process."""

import functools
import inspect
import os
import sys
from collections.abc import Callable, Sequence
from typing import Any

from injection.protocol import InjectedBug


class PlantedBug(Exception):
    """An exception that none of pyswarm's code expects."""


class Bugs:
    """The bugs that are planted in this process."""

    def __init__(self) -> None:
        self._bugs: Sequence[InjectedBug] = ()
        self._wrapped: set[str] = set()

    def plant(self, bugs: Sequence[InjectedBug]) -> None:
        """Replaces the bugs. A bug is left out if this process has not imported its module."""
        for function in {bug.function for bug in bugs} - self._wrapped:
            module, _, path = function.partition(":")
            if module in sys.modules:
                self._wrap(function, sys.modules[module], path)
                self._wrapped.add(function)
        self._bugs = bugs

    def _wrap(self, function: str, module: object, path: str) -> None:
        *classes, name = path.split(".")
        owner = functools.reduce(getattr, classes, module)
        original = getattr(owner, name)
        replacement = self._with_bugs(function, original)
        setattr(owner, name, replacement)
        # Other modules have imported the function by its name.
        for importer in [loaded for key, loaded in list(sys.modules.items()) if key.startswith("pyswarm.")]:
            if vars(importer).get(name) is original:
                setattr(importer, name, replacement)

    def _with_bugs(self, function: str, original: Callable[..., Any]) -> Callable[..., Any]:
        def call(*args: Any, **kwargs: Any) -> Any:
            for bug in self._bugs:
                if bug.function == function and (not bug.trigger or bug.trigger in repr((args, kwargs))):
                    raise OSError(bug.errno, os.strerror(bug.errno)) if bug.errno else PlantedBug(function)
            return original(*args, **kwargs)

        async def call_and_wait(*args: Any, **kwargs: Any) -> Any:
            return await call(*args, **kwargs)

        return functools.wraps(original)(call_and_wait if inspect.iscoroutinefunction(original) else call)
