"""Judges the verdict of ``status`` by what a client of each service sees."""

from collections.abc import Mapping, Sequence

#: The status must not call the swarm healthy once a service has not answered for this long.
MAX_SILENCE_S = 60.0


class OutsideObserver:
    """Compares the answers of services with the verdicts. In a calm swarm, any error of the status is wrong too.
    ``violations`` has the first moment of each wrong verdict.
    """

    def __init__(self, *, is_calm: bool = False) -> None:
        self._is_calm = is_calm
        self._silent_since_s: dict[str, float] = {}
        self._wrong: dict[str, float] = {}
        self.verdicts = 0
        self.longest_silence_s = 0.0

    @property
    def violations(self) -> list[str]:
        return [f"at {at_s:.0f} s, {text}" for text, at_s in self._wrong.items()]

    def asked(self, answers: Mapping[str, bool], now_s: float) -> list[str]:
        """Notes whether each service that should answer has answered, and returns those that are silent for too
        long.
        """
        silent = (name for name, has_answered in answers.items() if not has_answered)
        self._silent_since_s = {name: self._silent_since_s.get(name, now_s) for name in silent}
        self.longest_silence_s = max([self.longest_silence_s, *(now_s - s for s in self._silent_since_s.values())])
        return self._overdue(now_s)

    def forget_silence(self, name: str) -> None:
        """Counts a service's silence anew."""
        self._silent_since_s.pop(name, None)

    def shorten_silences(self, duration_s: float, now_s: float) -> None:
        """Forgets up to ``duration_s`` of each service's silence."""
        for name, since_s in self._silent_since_s.items():
            self._silent_since_s[name] = min(since_s + duration_s, now_s)

    def heard(self, errors: Sequence[str], now_s: float) -> None:
        """Notes a verdict, by the titles of its errors. The swarm is called healthy if there are none."""
        self.verdicts += 1
        for title in errors if self._is_calm else ():
            self._wrong.setdefault(f"the status of a calm swarm has the error: {title}", now_s)
        for name in () if errors else self._overdue(now_s):
            self._wrong.setdefault(f"the swarm is called healthy, and {name} has not answered for a minute", now_s)

    def _overdue(self, now_s: float) -> list[str]:
        return [name for name, since_s in self._silent_since_s.items() if now_s - since_s > MAX_SILENCE_S]
