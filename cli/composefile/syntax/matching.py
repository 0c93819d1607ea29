"""Finds values of a stack file by a pattern for their path. Pure."""

from collections.abc import Iterator

from pyswarm.cli.composefile.syntax.value import Value, member


def matching(value: Value, pattern: str, path: str = "") -> Iterator[tuple[str, Value]]:
    """Yields the dotted path and the value of everything below ``value`` that matches a pattern such as
    ``services.*.ports``. ``*`` stands for any name or list item. An empty pattern matches ``value`` itself.
    """
    if not pattern:
        yield path, value
        return
    key, _, rest = pattern.partition(".")
    members: list[tuple[str | int, Value]] = [*value.items()]
    if isinstance(value.data, list):
        members = [*enumerate(value.data)]
    for name, item in members:
        if key in ("*", name):
            yield from matching(item, rest, member(path, name))
