"""Limits the work of templates. It is counted in steps, which all take about the same time."""

from pyswarm.common.gotemplate.lex import TemplateError

MAX_STEPS = 500_000
#: A step is a word of a template that is evaluated, or this many characters that are read or made.
CHARS_PER_STEP = 16
#: Parsing is slower than that.
PARSED_CHARS_PER_STEP = 4


class StepBudget:
    """The steps that one or several templates may take together. Those of a template that fails count too."""

    __slots__ = ("_spent_steps", "max_steps")

    def __init__(self, max_steps: int = MAX_STEPS) -> None:
        self.max_steps = max_steps
        self._spent_steps = 0

    @property
    def is_exceeded(self) -> bool:
        """Whether ``spend`` has raised."""
        return self._spent_steps > self.max_steps

    def spend(self, steps: int) -> None:
        """Raises TemplateError if fewer steps are left."""
        self._spent_steps += steps
        if self._spent_steps > self.max_steps:
            raise TemplateError(f"it takes more than {self.max_steps} steps")
