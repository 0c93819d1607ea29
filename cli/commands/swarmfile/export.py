"""Writes a swarm as the text of a swarm file. Pure.

- The same swarm always gives the same text, and every section is present.
- A value that the swarm never shows, and every variable of a service, becomes a reference.
- So does an argument, label, option or config that looks as if it had a credential.
"""

import re
from contextlib import suppress
from typing import Any

from pyswarm.cli.commands.swarmfile.state import DEFAULTS
from pyswarm.cli.commands.swarmfile.values import STORED, Amount, Entry, Sections
from pyswarm.cli.composefile.stack.dump import BlockText, as_yaml
from pyswarm.cli.shared.credentials import FREE_FORM_KEYS, may_be_secret
from pyswarm.common.docker.labels import DOMAIN_SECRET_LABELS

_HEAD = """\
# The swarm apart from its stacks and projects, for 'pyswarm swarm diff' and 'pyswarm swarm apply'.
# Variables come from the environment and from .env. A value that the swarm already has need not be given.
"""
#: The first word of a section's variables, where that is not the section's name without its last letter.
_PREFIXES = {"backup_stores": "store", "notifications": "notify", "registries": "registry"}
#: An option without a value. In ``-pword``, the word is a password.
_OPTION = re.compile("(?!-p.)--?[a-zA-Z][a-zA-Z_.-]*")
_WORD = re.compile("(?!-p.)[a-zA-Z_.-]+")
_SECRET_FILE = re.compile(r"/run/secrets/[\w.-]+")


def export_text(sections: Sections) -> str:
    """Returns the YAML of a swarm."""
    writer, parts = _Writer(), [_HEAD]
    for section, objects in sections.items():
        # The first backup store is the default, so their order matters.
        names = list(objects) if section == "backup_stores" else sorted(objects)
        entries = {name: writer.entry(section, name, objects[name]) for name in names}
        written = entries[""] if section == "settings" else {name: kept for name, kept in entries.items() if kept}
        parts.append(as_yaml({section: written}))
    return "\n".join(parts)


class _Writer:
    """Converts objects to what the file has for them, and gives each reference a variable of its own."""

    def __init__(self) -> None:
        self._variables: set[str] = set()

    def entry(self, section: str, name: str, present: Entry) -> Entry:
        """Returns an object without its default values, and with references for its secret values."""
        defaults, prefix = DEFAULTS.get(section, {}), _PREFIXES.get(section, section.removesuffix("s"))
        written: Entry = {}
        for key, value in present.items():
            if key == "content":
                text = _public_text(value)
                written |= {"file": f"./{section}/{name}"} if text is None else {key: _literal(text)}
            elif key not in defaults or value != defaults[key]:
                written[key] = self._value(value, (prefix, name), (key,), "")
        return written

    def _value(self, value: Any, owner: tuple[str, str], path: tuple[str, ...], context: str) -> Any:
        """Returns the value at ``path`` in the object ``owner``. ``context`` is the key or the word before the
        value with its separator, which may say that the value is a credential.
        """
        if isinstance(value, dict):
            keys = sorted(value) if path[-1].islower() or path[-1] in (*FREE_FORM_KEYS, "Env") else value
            return {key: self._value(value[key], owner, (*path, key), f"{key}=") for key in keys}
        if isinstance(value, list):
            words = ["", *(f"{item} " if _WORD.fullmatch(str(item)) else "" for item in value)]
            return [self._value(item, owner, (*path, str(at + 1)), words[at]) for at, item in enumerate(value)]
        if value is STORED or (isinstance(value, str) and value and _is_private(path, context, value)):
            return self._reference(*owner, *(path[1:] if path[0] == "Env" else path))
        if isinstance(value, Amount):
            return str(value) if value else 0
        return _literal(value) if isinstance(value, str) else value

    def _reference(self, *words: str) -> str:
        name = re.sub("[^A-Z0-9]+", "_", "_".join(words).upper())
        while name in self._variables:
            name += "_"
        self._variables.add(name)
        return f"${{{name}}}"


def _is_private(path: tuple[str, ...], context: str, text: str) -> bool:
    if path[0] == "Env":
        return True
    is_name_of_secret = path[-1] in DOMAIN_SECRET_LABELS or _SECRET_FILE.fullmatch(text)
    if FREE_FORM_KEYS.isdisjoint(path) or is_name_of_secret:
        return False
    # An option's name is no credential, unless it is itself the value of an option such as --password.
    return may_be_secret(context) if _OPTION.fullmatch(text) else may_be_secret(context + text)


def _public_text(content: object) -> str | None:
    """Returns the content of a config if it is a text that the file may hold, and otherwise None."""
    if isinstance(content, bytes):
        with suppress(UnicodeDecodeError):
            return None if may_be_secret(content.decode()) else content.decode()
    return None


def _literal(text: str) -> str:
    """Returns a text in the form from which interpolation gives the same text again."""
    escaped = text.replace("$", "$$")
    return escaped if text.isprintable() else BlockText(escaped)
