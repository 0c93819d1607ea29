"""Go's ``text/template`` for a single text without named templates, which is how Swarm uses it.

``parse`` reads a text into blocks, ``execute`` fills them in, ``functions`` and ``printf`` have most of what Go
predefines, and ``budget`` limits the work.
"""

from pyswarm.common.gotemplate.budget import StepBudget
from pyswarm.common.gotemplate.execute import GoStruct, RenderResult, UnknownField, execute
from pyswarm.common.gotemplate.lex import TemplateError
from pyswarm.common.gotemplate.parse import parse, parse_once

__all__ = [
    "GoStruct",
    "RenderResult",
    "StepBudget",
    "TemplateError",
    "UnknownField",
    "execute",
    "parse",
    "parse_once",
]
