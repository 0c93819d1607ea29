"""Knows which of the commands that messages suggest a user may run, and rewords messages accordingly. Pure.

- A message never tells a user to run a command that the user's role rules out. It says that an admin has to.
- Stacks need no rule here, because a message for a limited user names only objects of that user's stacks.
- The managers alone enforce the rights. A test compares the table here with theirs.
"""

import re
from collections.abc import Collection
from typing import NamedTuple

from pyswarm.common.command_lines import QUOTED_COMMAND, in_quotes

_RANKS = ("viewer", "operator", "admin")
#: The lowest role that may run a command, by the command's first words. The longest match counts, and every user
#: may run a command that is not listed.
ROLES = {
    **dict.fromkeys(
        (
            *(
                "backup key",
                "backup recover",
                "backup store add",
                "backup store rm",
                "domain revoke",
                "domain zone add",
                "domain zone rm",
            ),
            *("image prune", "image push", "login", "network check", "notify add", "notify rm", "notify test"),
            *("node add", "node demote", "node failover", "node promote", "node readmit", "node reboot"),
            *("node rm", "node update", "support", "swarm", "user"),
            *("volume adopt", "volume move", "volume prune", "volume rm", "volume undelete"),
        ),
        "admin",
    ),
    **dict.fromkeys(
        (
            *(
                "backup download",
                "backup rm",
                "backup verify",
                "compose backup",
                "compose down",
                "compose drill",
                "compose restore",
                "compose rollback",
                "compose update",
            ),
            *("stack backup", "stack drill", "stack restore", "stack rollback", "stack start", "stack update"),
            *("compose start", "compose stop", "compose up", "config update", "domain release", "domain renew"),
            *("operation cancel", "secret update", "service rm", "service rollback", "service scale"),
            *("service update", "volume backup", "volume failover", "volume restore", "volume restore-unsent"),
            *("network update", "volume update", "compose promote", "service promote", "stack promote"),
        ),
        "operator",
    ),
    "node failover --dry-run": "viewer",
}
#: The commands that write to the volumes that they name. For a host path, an operator needs the permission
#: ``bind``.
_WRITING = ("volume failover", "volume restore", "volume restore-unsent")
_PROJECT_OPTION = re.compile(r"(?<=^pyswarm compose) -p \S+")
_NAMES_AN_ADMIN = re.compile(r"\ban admin\b", re.IGNORECASE)


class Rights(NamedTuple):
    """A user's role, and the permissions that an admin has granted to the user."""

    role: str
    allowed: Collection[str] = ()

    def may_run(self, line: str) -> bool:
        """Returns whether the user may run a suggested command line."""
        words = _PROJECT_OPTION.sub("", line)
        matches = [start for start in ROLES if f"{words} ".startswith(f"pyswarm {start} ")]
        if not matches or self.role == "admin":
            return True
        command = max(matches, key=len)
        if command in _WRITING and ":/" in line and "bind" not in self.allowed:
            return False
        return _RANKS.index(self.role) >= _RANKS.index(ROLES[command])

    def offered(self, line: str) -> str:
        """Returns a suggested command line if the user may run it, or a sentence that leaves it to an admin."""
        return line if self.may_run(line) else f"An admin has to run {in_quotes(line)}."

    def reworded(self, text: str) -> str:
        """Returns a message with a note after each quoted command that the user may not run. A message that
        already refers the user to an admin stays as it is.
        """
        if _NAMES_AN_ADMIN.search(text):
            return text

        def with_note(match: re.Match[str]) -> str:
            return match[0] if self.may_run(match[0][1:-1]) else f"{match[0]} (which an admin has to run)"

        return QUOTED_COMMAND.sub(with_note, text)


ADMIN = Rights("admin")
