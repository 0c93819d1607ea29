"""Fits the advice in the managers' replies to the commands that the user may run. Pure."""

from typing import Any, TypeVar

from msgspec.structs import fields, replace

from pyswarm.common.command_lines import in_quotes
from pyswarm.common.security.command_rights import Rights
from pyswarm.common.types import Object, User
from pyswarm.common.types.status import Problem

T = TypeVar("T")

#: The fields that quote applications or other programs, or that have bare command lines.
_VERBATIM = ("commands", "detail", "log")


def advice_for_user(user: User | None, reply: T) -> T:
    """Returns a text, or an object with all its texts, reworded so that it leaves to an admin the commands that
    the user may not run.
    """
    if user is None or user.role == "admin":
        return reply
    reworded: T = _reworded(Rights(user.role, user.allowed), reply)
    return reworded


def _reworded(rights: Rights, value: Any) -> Any:
    if type(value) is str:
        return rights.reworded(value)
    if type(value) is tuple:
        return tuple(_reworded(rights, item) for item in value)
    if not isinstance(value, Object):
        return value
    names = [field.name for field in fields(value) if field.name not in _VERBATIM]
    value = replace(value, **{name: _reworded(rights, getattr(value, name)) for name in names})
    return _without_refused_commands(rights, value) if isinstance(value, Problem) else value


def _without_refused_commands(rights: Rights, problem: Problem) -> Problem:
    """Returns the problem with only those commands that the user may run. The text to which the commands belong
    says that an admin has to run the others.
    """
    refused = [line for line in problem.commands if not rights.may_run(line)]
    if not refused:
        return problem
    note = f" An admin has to run {', '.join(map(in_quotes, refused))}."
    problem = replace(problem, commands=tuple(line for line in problem.commands if line not in refused))
    if problem.last_resort:
        return replace(problem, last_resort=problem.last_resort + note)
    return replace(problem, remedy=problem.remedy + note)
