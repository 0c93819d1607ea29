"""What the user is told where a cluster differs from one host. Pure."""


class Notices:
    """Collects notices. Those with the same text share a line, however many services they concern."""

    def __init__(self) -> None:
        self._subjects: dict[str, dict[str, None]] = {}

    def add(self, text: str, subject: str) -> None:
        """``subject`` is the name of a service, or a kind and a name, such as ``network back``."""
        self._subjects.setdefault(text, {})[subject] = None

    def lines(self) -> list[str]:
        """One line for each text, after its subjects."""
        return [f"{', '.join(subjects)}: {text}" for text, subjects in self._subjects.items()]
