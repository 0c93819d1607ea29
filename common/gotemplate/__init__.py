"""Go's ``text/template`` for a single text without named templates, which is how Swarm uses it.

``parse`` reads a text into blocks, ``execute`` fills them in, ``functions`` and ``printf`` have what Go
predefines, and ``budget`` limits the work.
"""

from pyswarm.common.gotemplate.budget import Budget
from pyswarm.common.gotemplate.execute import Record, RenderResult, execute
from pyswarm.common.gotemplate.lex import TemplateError
from pyswarm.common.gotemplate.parse import parse, parse_once

__all__ = ["Budget", "Record", "RenderResult", "TemplateError", "execute", "parse", "parse_once"]
