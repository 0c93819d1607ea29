"""Escapes ``{{`` in the texts of a spec, so that Go's templates print the braces instead of executing them.
Pure.
"""

import re

_ESCAPE = re.compile(r'\{\{"(\{\{?)"\}\}')


def escaped(text: str) -> str:
    """Returns a Go template that prints ``text`` as it is, by escaping each ``{{``."""
    return text.replace("{{", '{{"{{"}}')


def escaped_before_action(text: str) -> str:
    """Escapes text that is directly followed by a template action. Besides each ``{{``, that escapes a ``{`` at
    the end, which would join the action's braces.
    """
    found = escaped(text)
    return found[:-1] + '{{"{"}}' if found.endswith("{") else found


def unescaped(template: str) -> str:
    """Turns the escaped braces in a template back into plain braces. All other template actions stay as they
    are.
    """
    return _ESCAPE.sub(r"\1", template)
