"""Parses the YAML of a stack or Compose file into values that know their lines.

PyYAML only splits the text into nodes. Their values are determined here, because PyYAML follows YAML 1.1, in which
a port written ``22:22`` is a number in base 60.
"""

import base64
import re
from collections.abc import Iterator
from typing import Any

import yaml
from yaml.composer import Composer
from yaml.nodes import MappingNode, Node, ScalarNode, SequenceNode
from yaml.parser import Parser

from pyswarm.cli.composefile.syntax.budget import SizeBudget
from pyswarm.cli.composefile.syntax.data_files import refuse_large_data
from pyswarm.cli.composefile.syntax.scalars import DATE_TAG, go_time, resolve
from pyswarm.cli.composefile.syntax.scanner import LenientScanner
from pyswarm.cli.composefile.syntax.value import ComposeError, Value, member
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.system.text_files import text_of

MAX_DEPTH = 100
_STANDARD = "tag:yaml.org,2002:"
_PLAIN = "plain"
_QUOTED = _STANDARD + "str"
_MERGE = "<<"
_NO_BREAK = "\u00a0"
_TYPES: dict[str, type | tuple[type, ...]] = {
    _STANDARD + "int": int,
    _STANDARD + "float": (int, float),
    _STANDARD + "bool": bool,
    _STANDARD + "null": type(None),
}


class _Nodes(LenientScanner, Parser, Composer):
    """Parses YAML text into PyYAML's nodes, within limits on their depth and number. A scalar without a tag of its
    own gets a tag that says whether it was plain or quoted.
    """

    def __init__(self, text: str, file: str) -> None:
        self._file = file
        self._depth = 0
        # All nodes exist before the first value does, so they are counted on their own.
        self._written = SizeBudget()
        LenientScanner.__init__(self, text)
        Parser.__init__(self)
        Composer.__init__(self)

    def compose_node(self, parent: Any, index: Any) -> Any:
        """Parses and returns the next node, and checks the limits on depth and size. An alias gets the position
        where it is written, instead of its anchor's position.
        """
        alias: Any = self.peek_event()  # type: ignore[no-untyped-call]
        here = Value(None, self._file, alias.start_mark.line + 1)
        is_key = isinstance(parent, MappingNode) and index is None
        self._written.spend(here, "", values=0 if is_key else 1)
        _check_depth(self._depth, here)
        if not isinstance(alias, yaml.AliasEvent):
            self.anchors.pop(alias.anchor, None)  # an anchor may be defined again
        self._depth += 1
        node: Any = super().compose_node(parent, index)
        self._depth -= 1
        if isinstance(alias, yaml.AliasEvent):
            return type(node)(node.tag, node.value, alias.start_mark, alias.end_mark)
        return node

    def resolve(self, kind: type, _value: Any, implicit: Any) -> str:
        if kind is ScalarNode:
            return _PLAIN if implicit[0] else _QUOTED
        return ""

    def descend_resolver(self, *_: Any) -> None:
        """Overrides PyYAML's hook for entering a node, and does nothing, because a node's tag does not depend on
        its path here.
        """

    def ascend_resolver(self) -> None:
        """Overrides PyYAML's hook for leaving a node, and does nothing, because a node's tag does not depend on
        its path here.
        """


def _check_depth(depth: int, where: Value) -> None:
    if depth > MAX_DEPTH:
        raise ComposeError(where, "", f"this is nested too deeply: the limit is {MAX_DEPTH} levels")


def documents(content: bytes, file: str, budget: SizeBudget | None = None) -> list[Value]:
    """Parses a YAML file, and returns the top-level mapping of each document that is not empty. There is at least
    one.

    Raises CliError, mostly with file, line and key. ``budget`` limits the expanded size of all files of a stack
    together.
    """
    try:
        text = text_of(content)
    except UnicodeDecodeError as exc:
        line = content[: exc.start].count(b"\n") + 1
        raise CliError(f"{file}:{line}: this is not YAML: the text is not encoded in UTF-8") from exc
    refuse_large_data(text, file, MAX_DEPTH)
    budget = budget or SizeBudget()
    found: list[Value] = []
    try:
        nodes = _Nodes(text, file)
        while nodes.check_node():
            node: Any = nodes.get_node()
            found.append(_Values(file, budget).build(node, node.start_mark.line + 1, ""))
    except yaml.MarkedYAMLError as exc:
        raise _not_yaml(exc, file) from exc
    except yaml.reader.ReaderError as exc:
        line = text.count("\n", 0, exc.position) + 1
        problem = f"the character U+{int(exc.character):04X} is not allowed"
        if not int(exc.character):
            problem += "; if the file is encoded in UTF-16, save it as UTF-8"
        raise CliError(f"{file}:{line}: this is not YAML: {problem}") from exc
    found = [top for top in found if top.data is not None]
    if not found:
        raise CliError(f"{file}: the file is empty")
    for top in found:
        if not isinstance(top.data, dict):
            raise ComposeError(top, "", "the top level must be a mapping, such as services: {...}")
    return found


def _not_yaml(exc: yaml.MarkedYAMLError, file: str) -> CliError:
    """Returns the error to show for a YAML syntax error, with a hint at common causes such as tabs and unclosed
    quotes.
    """
    mark = exc.problem_mark or exc.context_mark
    line = mark.line + 1 if mark is not None else 1
    problem = exc.problem or "it cannot be read"
    if "'\\t'" in problem or (mark is not None and _is_tab_before(mark)):
        return CliError(f"{file}:{line}: this is not YAML: a tab indents the line; use spaces")
    if mark is not None and any(_NO_BREAK in text for text in str(mark.buffer)[: mark.pointer].splitlines()[-2:]):
        # The line before is searched too, because it may only seem to be complete.
        problem += "; there is a no-break space (U+00A0), as on web pages: write a plain one"
    begin = exc.context_mark.line + 1 if exc.context_mark is not None else line
    if problem.startswith("expected <block end>"):
        problem = f"this line does not fit into what begins in line {begin}; check its indentation"
    elif begin != line and re.search("flow|quoted", exc.context or ""):
        # PyYAML notices only where the next quote or bracket stands.
        problem += f"; a quote or bracket may be missing from line {begin} on"
    return CliError(f"{file}:{line}: this is not YAML: {' '.join(problem.split())}")


def _line_of(mark: Any) -> str:
    """Returns the text from the beginning of the line up to PyYAML's position ``mark``."""
    return str(mark.buffer or "")[: mark.pointer].rpartition("\n")[2]


def _is_tab_before(mark: Any) -> bool:
    """Returns whether the line of ``mark`` is indented with a tab, which PyYAML does not always name as the cause
    of an error.
    """
    indent = _line_of(mark)
    return "\t" in indent[: len(indent) - len(indent.lstrip())]


class _Values:
    """Converts PyYAML's nodes of one document to ``Value`` objects, and expands aliases and merge keys
    (``<<``).
    """

    def __init__(self, file: str, budget: SizeBudget) -> None:
        self._file = file
        self._open: set[int] = set()
        self._budget = budget

    def build(self, node: Node, line: int, path: str) -> Value:
        """Returns the ``Value`` for ``node`` and everything in it. The node is at ``line``, under the dotted
        ``path``. Raises ComposeError.
        """
        here = Value(None, self._file, line)
        self._budget.spend(here, path, values=1, chars=len(node.value) if isinstance(node, ScalarNode) else 0)
        _check_depth(len(self._open), here)
        if node.tag.startswith("!"):
            here = here._replace(tag=node.tag)
        if isinstance(node, ScalarNode):
            if node.tag in (_PLAIN, _STANDARD + "timestamp") and go_time(node.value):
                here = here._replace(tag=DATE_TAG)
            return here._replace(data=self._scalar(node, here, path))
        # An alias shares its members with its anchor's node.
        if id(node.value) in self._open:
            raise ComposeError(here, path, "an alias refers to a value that contains it")
        self._open.add(id(node.value))
        data: Any = None
        if isinstance(node, SequenceNode):
            data = [
                self.build(item, item.start_mark.line + 1, member(path, number))
                for number, item in enumerate(node.value)
            ]
        elif isinstance(node, MappingNode):
            data = self._mapping(node, path)
        self._open.remove(id(node.value))
        return here._replace(data=data)

    def _scalar(self, node: ScalarNode, here: Value, path: str) -> Any:
        """Returns the Python value of a scalar node, according to its tag. Raises ComposeError if the text does
        not fit the tag.
        """
        if node.tag == _PLAIN:
            return resolve(node.value)
        if node.tag == _STANDARD + "binary":
            try:
                return base64.b64decode("".join(node.value.split()), validate=True).decode()
            except ValueError as exc:
                raise ComposeError(here, path, "a !!binary value must be UTF-8 text in base64") from exc
        if node.tag not in _TYPES:
            return node.value
        value = resolve(node.value)
        if not isinstance(value, _TYPES[node.tag]):
            raise ComposeError(here, path, f"the value does not fit its tag {node.tag.replace(_STANDARD, '!!')}")
        return value

    def _mapping(self, node: MappingNode, path: str) -> dict[str, Value]:
        own: dict[str, Value] = {}
        sources: list[dict[str, Value]] = []
        for key_node, value_node in node.value:
            line = key_node.start_mark.line + 1
            here = Value(None, self._file, line)
            key = self._key(key_node, here, path)
            if key == _MERGE and key_node.tag in (_PLAIN, _STANDARD + "merge"):
                sources += self._merge_sources(value_node, here, path)
                continue
            if key in own:
                raise ComposeError(
                    here, member(path, key), f"this key is given twice, first in line {own[key].line}"
                )
            own[key] = self.build(value_node, line, member(path, key))
        # Of several merged mappings the first wins, and the mapping's own members win over all.
        return {key: value for source in (*reversed(sources), own) for key, value in source.items()}

    def _key(self, node: Node, here: Value, path: str) -> str:
        if not isinstance(node, ScalarNode):
            raise ComposeError(here, path, "a key must be plain text")
        self._budget.spend(here, path, chars=len(node.value))
        if not isinstance(self._scalar(node, here, path), str):
            raise ComposeError(here, member(path, node.value), "a key must be text: put it in quotes")
        return str(node.value)

    def _merge_sources(self, node: Node, here: Value, path: str) -> Iterator[dict[str, Value]]:
        """Yields the members of each mapping that a merge key (``<<``) names. Raises ComposeError for anything but
        mappings.
        """
        self._budget.spend(here, path, values=1 if isinstance(node, SequenceNode) else 0)
        for source in node.value if isinstance(node, SequenceNode) else [node]:
            value = self.build(source, here.line, member(path, _MERGE))
            if not isinstance(value.data, dict):
                raise ComposeError(here, member(path, _MERGE), "only mappings can be merged")
            yield value.data
