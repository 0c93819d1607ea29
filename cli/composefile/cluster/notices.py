"""Collects the notices that tell a user where a project behaves differently in a swarm than on one host. Pure."""

from pyswarm.cli.composefile.cluster.differences import DIFFERENCES
from pyswarm.cli.composefile.syntax.merge import Config


class Notices:
    """Collects notices for the user. Notices with the same text share a line, however many services they
    concern.
    """

    def __init__(self) -> None:
        self._subjects: dict[str, dict[str, None]] = {}

    def add(self, text: str, subject: str) -> None:
        """Adds a notice about ``subject``, which is the name of a service, or a kind and a name such as ``network
        back``.
        """
        self._subjects.setdefault(text, {})[subject] = None

    def declare(self, row: str, subject: str, /, **fields: object) -> None:
        """Adds the notice of a row of ``DIFFERENCES`` about ``subject``, with the row's fields filled in."""
        self.add(DIFFERENCES[row].notice(**fields), subject)

    def declare_affecting(self, name: str, service: Config) -> None:
        """Adds the notice of each row of ``DIFFERENCES`` whose ``affects`` is true for a project's service."""
        for row, difference in DIFFERENCES.items():
            if difference.affects is not None and difference.affects(service):
                self.declare(row, name)

    def lines(self) -> list[str]:
        """Returns one line for each distinct text, in the form ``web, db: text``."""
        return [f"{', '.join(subjects)}: {text}" for text, subjects in self._subjects.items()]
