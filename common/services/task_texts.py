"""Cuts the texts of a task into the parts that are shown. Nothing here says what a text means: ``causes.py`` does.
Pure.
"""

import re

#: The separator between a status's message and the note that is appended to it.
NOTE = "; "
#: Begins the error of a command that has exited, as with Docker.
TASK_PREFIX = "task: "
_HEALTH_CHECK_PRINTED = "the health check printed "
_HEALTH_OUTPUT = re.compile(f'{_HEALTH_CHECK_PRINTED}"(.+\n?)"')


def split_note(message: str) -> tuple[str, str]:
    """Returns a status's message without its note, such as where the image came from, and that note."""
    before, _, note = message.partition(NOTE)
    return before, note


def after_label(text: str) -> str:
    """Returns what follows the first colon of a text such as ``evicted: 2 GB on disk``."""
    return text.partition(": ")[2]


def without_task_prefix(error: str) -> str:
    """Returns a task's error for a sentence that names the task already."""
    return error.removeprefix(TASK_PREFIX)


def quoted_health_output(output: str) -> str:
    """Returns the words with which a task's status quotes the output of its health check."""
    return f'{_HEALTH_CHECK_PRINTED}"{output}"'


def health_outputs(text: str) -> list[str]:
    """Returns the outputs of health checks that a text quotes, also if it is not a task's own error."""
    return _HEALTH_OUTPUT.findall(text)
