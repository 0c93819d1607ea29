"""Limits the work that parsing and executing Go templates may take. The work is counted in steps, such as the
evaluation of one operand, which are meant to take about the same time.
"""

from pyswarm.common.gotemplate.lex import TemplateError

MAX_STEPS = 500_000
#: A step is a word of a template that is evaluated, or this many characters that are read or made.
CHARS_PER_STEP = 16
#: Parsing is slower than executing, so a step parses only this many characters.
PARSED_CHARS_PER_STEP = 4


class StepBudget:
    """Counts the steps (small units of work, such as the evaluation of one operand) that one or several Go
    templates take, and limits their sum. The steps of a template that fails count too.
    """

    __slots__ = ("_spent_steps", "max_steps")

    def __init__(self, max_steps: int = MAX_STEPS) -> None:
        self.max_steps = max_steps
        self._spent_steps = 0

    @property
    def is_exceeded(self) -> bool:
        """Whether more than ``max_steps`` were spent, so that ``spend`` has raised an error."""
        return self._spent_steps > self.max_steps

    def spend(self, steps: int) -> None:
        """Counts these steps, and raises TemplateError if the budget is exceeded with them."""
        self._spent_steps += steps
        if self._spent_steps > self.max_steps:
            raise TemplateError(f"it takes more than {self.max_steps} steps")
