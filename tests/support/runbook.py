"""Runs the commands of a page in ``docs/runbooks`` on a lab, and compares what they print with the page."""

import re
import shlex
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from support.env import wait_until
from support.lab import Lab
from support.pages import ROOT

RUNBOOKS_DIR = ROOT / "docs/runbooks"
_COMMAND_TIMEOUT_S = 400.0
_WAIT_S = 120.0
#: Text in backticks is a command if it begins with one of these programs. `volume rm` only names one.
_INLINE = re.compile(r"`((?:pyswarm|pyswarmd|docker|curl|systemctl|journalctl|ethtool)\s[^`]+)`")
_CONFIRMED = "[y/N]: y"
#: What differs between two runs: IDs, ages, sizes and other numbers.
_VARIABLE = re.compile(
    r"\b(?:[a-z0-9]{25}|[a-z0-9]{12})\b|(?<=up to )\d+ \w+"
    r"|(?:\d+|About an?|Less than a) \w+ ago|(?:\d+m)?\d+s old|[\d.]*\d(?:\w?i?B)?"
)


@dataclass
class Command:
    """A command as the page has it. ``section`` is empty for one within a sentence or a table."""

    line: str
    section: str = ""
    hosts: list[str] = field(default_factory=list)
    output: list[str] = field(default_factory=list)


def commands_of(text: str) -> Iterator[Command]:
    """Yields a page's commands. In a block of code they begin with ``$``, and ``# on h2`` names their hosts.
    A backslash continues a line."""
    section = ""
    for number, part in enumerate(re.split(r"^ *```.*\n", text, flags=re.MULTILINE)):
        if number % 2 == 0:
            section = [section, *re.findall(r"^#+ (.+)$", part, re.MULTILINE)][-1]
            yield from (Command(" ".join(line.split())) for line in _INLINE.findall(part))
            continue
        if part.startswith("#!"):
            continue  # a script, which a command runs
        before, *entries = re.split(r"^\$ ", re.sub(r"\\\n *", "", part), flags=re.MULTILINE)
        assert not before, f"a block in {section} does not begin with '$ '"
        for entry in entries:
            typed, *output = entry.splitlines()
            line, _, hosts = typed.partition(" # on ")
            yield Command(line.strip(), section, re.findall(r"h\d", hosts), output)


def missing_lines(shown: list[str], printed: str) -> list[str]:
    """Returns the lines on the page that the command did not print. A page may leave lines out."""

    def constant(text: str) -> str:
        return _VARIABLE.sub("#", " ".join(text.replace(_CONFIRMED, "[y/N]:").split()))

    return [line for line in shown if constant(line) not in constant(printed)]


class Runbook:
    """Runs the commands of one runbook page on a lab, and checks their output against the page. ``values`` has
    what a reader would type in place of the page's examples, such as an ID.
    """

    def __init__(self, page: Path, lab: Lab, directory: Path) -> None:
        self.values = {"192.0.2.1": lab.ip("h1")}
        #: Whether ``docker`` reaches a host's engine, as it does on real hosts, instead of its pyswarmd.
        self.uses_engines = False
        self._lab, self._directory = lab, directory
        self._left = list(commands_of(page.read_text()))

    def run(self, start: str, *, exit_code: int = 0, host: str = "h1", typed: str = "") -> str:
        """Runs the next command that begins with ``start``, and returns what it prints. ``typed`` is its input."""
        command, printed = self._take(start), ""
        for each in command.hosts or [host]:
            printed, problem = self._attempt(command, each, exit_code, typed)
            assert not problem, f"{command.line}: {problem}\n{printed}"
        return printed

    def wait(self, start: str, *, exit_code: int = 0) -> str:
        """Repeats a command that changes nothing until it prints what the page shows."""
        command = self._take(start)

        def matching() -> str:
            printed, problem = self._attempt(command, "h1", exit_code)
            if problem:
                print(problem)
            return "" if problem else printed

        return wait_until(matching, _WAIT_S, f"{command.line} prints what the page shows", interval_s=2.0)

    def leave_out(self, start: str, reason: str) -> None:
        """Passes over a command that cannot run on a lab."""
        print(f"not run, as {reason}: {self._take(start).line}")

    def left(self) -> list[str]:
        """Returns the commands that have not run."""
        return [command.line for command in self._left]

    def _take(self, start: str) -> Command:
        command = next((each for each in self._left if each.line.startswith(start)), None)
        assert command is not None, f"the page has no further command that begins with {start}"
        if command.section:
            first = next(each for each in self._left if each.section == command.section)
            assert first is command, f"the page runs {first.line} before {command.line}"
        self._left.remove(command)
        return command

    def _attempt(self, command: Command, host: str, exit_code: int, typed: str = "") -> tuple[str, str]:
        """Returns what the command prints, and how that differs from what is expected."""
        line = command.line
        for example, value in self.values.items():
            line = line.replace(example, value)
        answer = "y" if any(each.endswith(_CONFIRMED) for each in command.output) else typed
        if self.uses_engines:
            line = f"export DOCKER_HOST=unix://{self._lab.engine(host)}; {line}"
        script = f"cd {shlex.quote(str(self._directory))}; exec 2>&1 <<< {shlex.quote(answer)}; {line}"
        done = self._lab.sh(
            host, "bash", "-o", "pipefail", "-c", script, check=False, timeout_s=_COMMAND_TIMEOUT_S
        )
        print(f"{host}$ {line}\n{done.stdout}", end="", flush=True)
        if done.returncode != exit_code:
            return done.stdout, f"exit code {done.returncode}"
        missing = missing_lines(command.output, done.stdout)
        return done.stdout, f"it did not print {missing}" if missing else ""
