"""Recognizes a large file of data that was given as a stack or Compose file by mistake.

The parser in Python needs many seconds for such a file. libyaml skims it in a fraction of that time, but refuses
some spellings that Docker accepts, so a text that libyaml cannot read is left to the parser.
"""

import re
from collections.abc import Iterator
from itertools import cycle, repeat
from typing import Any

import yaml

from pyswarm.cli.composefile.syntax.budget import MAX_VALUES, SizeBudget
from pyswarm.cli.composefile.syntax.value import ComposeError, Value

#: The parser reads this many values in about a second, and then gives a more exact error.
_FEW_VALUES = 10_000
#: The top-level keys under which a stack or Compose file can have many values.
_SECTION = re.compile(r"services|include|networks|volumes|secrets|configs|models|jobs|<<|x-.*")


def refuse_large_data(text: str, file: str, max_depth: int) -> None:
    """Raises ComposeError if the text has more values than a stack may have, or has many values and no top-level
    key that could hold them. A text that is nested more deeply than ``max_depth`` is left to the parser.
    """
    if len(text) <= _FEW_VALUES or not yaml.__with_libyaml__:
        return
    # libyaml refuses the surrogate pairs of JSON, and another escape does not change the structure.
    parser: Any = yaml.CBaseLoader(text.replace("\\u", "\\n"))
    values, has_section = 0, False
    # For the stream and each open collection: whether its next nodes are keys.
    are_keys: list[Iterator[bool]] = [repeat(False)]
    try:
        while event := parser.get_event():
            if isinstance(event, yaml.CollectionEndEvent):
                are_keys.pop()
            elif isinstance(event, yaml.NodeEvent):
                if not next(are_keys[-1]):
                    values += 1
                elif len(are_keys) == 2 and _may_be_section(event):
                    has_section = True
                if values > MAX_VALUES:
                    mark: Any = event.start_mark
                    SizeBudget().spend(Value(None, file, mark.line + 1), "", values=values)
                if isinstance(event, yaml.CollectionStartEvent):
                    if len(are_keys) > max_depth:
                        return
                    is_mapping = isinstance(event, yaml.MappingStartEvent)
                    are_keys.append(cycle((True, False)) if is_mapping else repeat(False))
    except yaml.YAMLError:
        return
    if values > _FEW_VALUES and not has_section:
        problem = "this is not a stack or Compose file: it has no top-level key such as services"
        raise ComposeError(Value(None, file, 1), "", problem)


def _may_be_section(key: yaml.NodeEvent) -> bool:
    return not isinstance(key, yaml.ScalarEvent) or _SECTION.fullmatch(key.value) is not None
