"""The commands that ``pyswarm stack`` shares with ``pyswarm compose``. They need no files, and take the stack's
name as their first argument.
"""

from typing import Any

import click

from pyswarm.cli.commands.compose import data as compose_data
from pyswarm.cli.commands.compose import drill as compose_drill
from pyswarm.cli.commands.compose import history as compose_history
from pyswarm.cli.commands.compose import update as compose_update
from pyswarm.cli.commands.compose.lifecycle import promote as compose_promote
from pyswarm.cli.parsing.base import command
from pyswarm.cli.parsing.typed_command import STACK_KEY


def _twin(original: click.Command, example: str) -> click.Command:
    """Returns a command that does for the stack in its first argument what ``original`` does for a project."""

    def run(stack: str, **options: Any) -> None:
        from pyswarm.cli.api.stack_objects import check_stack_name_not_empty

        check_stack_name_not_empty(stack)
        context = click.get_current_context()
        context.meta[STACK_KEY] = stack
        if original.callback is not None:
            original.callback(**options)

    params = [click.Argument(["stack"], metavar="STACK"), *original.params]
    text = (original.help or "").replace("project", "stack")
    return command(original.name or "", example, params=params, help=text)(run)


history = _twin(compose_history.history, "pyswarm stack history app\npyswarm stack history --format json app")
promote = _twin(compose_promote.promote, "pyswarm stack promote app\npyswarm stack promote app web")
rollback = _twin(compose_history.rollback, "pyswarm stack rollback app\npyswarm stack rollback --data app 12")
backup = _twin(compose_data.backup, "pyswarm stack backup app\npyswarm stack backup --to offsite app")
restore = _twin(compose_data.restore, "pyswarm stack restore app\npyswarm stack restore --at 2026-05-01T12:00 app")
drill = _twin(compose_drill.drill, "pyswarm stack drill app\npyswarm stack drill --pull app")
update = _twin(compose_update.update, "pyswarm stack update app 3f9a1c07b2de")
