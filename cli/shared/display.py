"""Shows progress, on a terminal and in a log."""

import os
import sys
import time

from pyswarm.common.text import escaped

#: When a log gets the first line about something that is merely under way. Later pauses grow, up to a limit.
_PASSING_INTERVAL_S, _MAX_PASSING_INTERVAL_S = 10.0, 60.0


class Display:
    """Prints progress lines of the form ``key: text``. On a terminal, a key's line is updated in place; otherwise
    each change is a new line.
    """

    def __init__(self, quiet: bool) -> None:
        self._quiet = quiet
        self.is_terminal = sys.stdout.isatty()
        self._lines: dict[str, str] = {}
        #: For each key with passing states: when a log may get its next line, and the pause before that line.
        self._due: dict[str, tuple[float, float]] = {}

    def set(self, key: str, text: str) -> None:
        """Shows ``key: text`` in place of the line that ``key`` had before."""
        text = escaped(text)
        if self._quiet or self._lines.get(key) == text:
            return
        new = key not in self._lines
        self._lines[key] = text
        line = f"{escaped(key)}: {text}"
        if not self.is_terminal:
            if text.strip():
                print(line, flush=True)
            return
        columns = os.get_terminal_size(sys.stdout.fileno()).columns
        if len(line) >= columns > 0:
            line = line[: columns - 2] + "…"  # a wrapped line could not be updated in place
        if new:
            print(line, flush=True)
        else:
            up = len(self._lines) - list(self._lines).index(key)
            # The escape sequences move up to the line, erase it, and move back down after the new text.
            print(f"\x1b[{up}A\r\x1b[2K{line}\x1b[{up}B\r", end="", flush=True)

    def set_passing(self, key: str, text: str) -> None:
        """Shows a state that passes by itself. A log gets it only if the work takes long, and then rarely."""
        now_s = time.monotonic()
        due_s, pause_s = self._due.setdefault(key, (now_s + _PASSING_INTERVAL_S, _PASSING_INTERVAL_S))
        if self.is_terminal or (now_s >= due_s and escaped(text) != self._lines.get(key)):
            pause_s = min(2 * pause_s, _MAX_PASSING_INTERVAL_S)
            self._due[key] = (now_s + pause_s, pause_s)
            self.set(key, text)

    def settle(self, key: str, text: str) -> None:
        """Shows the final state of ``key``, if an earlier state was shown."""
        if key in self._lines:
            self.set(key, text)

    def show_outage(self, text: str) -> None:
        """Shows that the manager does not answer, or answers again."""
        self.set("manager", text)

    def say(self, text: str) -> None:
        """Prints a line that is not updated."""
        if self.is_terminal:
            self._lines.clear()  # The lines above have moved, so they can no longer be updated in place.
        if not self._quiet:
            print(escaped(text), flush=True)
