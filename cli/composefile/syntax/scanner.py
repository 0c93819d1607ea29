"""PyYAML's scanner, changed where it refuses spellings that Docker's and Compose's parser, go-yaml, accepts."""

import re
from typing import Any

from yaml.reader import Reader
from yaml.scanner import Scanner, ScannerError
from yaml.tokens import FlowSequenceStartToken, ScalarToken, TagToken

_BREAKS = "\r\n\x85\u2028\u2029"
_ENDS = f"\0 \t{_BREAKS}"
_BLANKS = re.compile("[ \t]*")
_SPACES = re.compile(" *")
_EMPTY_LINE = re.compile(f"[ \t]*(?:#[^\0{_BREAKS}]*)?(?=[\0{_BREAKS}])")
#: A word of plain text. Unlike in PyYAML, ``?`` ends none, as in ``[curl, http://web/?a=b]``.
_WORD = re.compile(f"(?:[^{_ENDS}:]+|:(?![{_ENDS}]))*")
_WORD_IN_LIST = re.compile(rf"(?:[^{_ENDS}:,\[\]{{}}]+|:(?![{_ENDS}\[{{]))*")
_WORD_IN_MAPPING = re.compile(rf"(?:[^{_ENDS}:,\[\]{{}}]+|:(?![{_ENDS},\[\]{{}}]))*")
_ANCHOR = re.compile(r"(?:(?![:,\[\]{}])[!-~])*")
_TAG = re.compile(f"!<(?P<verbatim>[^>{_ENDS}]+)>|(?P<handle>![-0-9A-Za-z_]*!|!)(?P<suffix>[^{_ENDS}]*)")
_BLOCK_HEADER = re.compile("(?:[-+][1-9]?|[1-9][-+]?)?")


class LenientScanner(Reader, Scanner):
    """Splits YAML text into tokens as PyYAML does, but also accepts the spellings that go-yaml, Docker's parser,
    accepts.
    """

    ESCAPE_REPLACEMENTS = Scanner.ESCAPE_REPLACEMENTS | {"'": "'"}  # type: ignore[misc]  # final in the stubs only

    def __init__(self, text: str) -> None:
        self._text = text + "\0"
        #: The pattern for a word of plain text: outside all brackets, and then within each open bracket.
        self._words = [_WORD]
        Reader.__init__(self, text)
        Scanner.__init__(self)

    def _ahead(self, pattern: re.Pattern[str]) -> str:
        """Returns the text that the pattern matches at the current position, without consuming it."""
        found = pattern.match(self._text, self.index)
        return found[0] if found else ""

    def _take(self, pattern: re.Pattern[str]) -> str:
        """Consumes and returns the text that the pattern matches at the current position, which must have no line
        break. PyYAML would step through each character.
        """
        text = self._ahead(pattern)
        self.index = self.pointer = self.index + len(text)
        self.column += len(text)
        return text

    def _error(self, problem: str) -> ScannerError:
        return ScannerError(None, None, problem, self.get_mark())

    def scan_to_next_token(self) -> None:
        """Skips blanks, comments and line breaks. A tab is a blank unless it could be indentation."""
        while True:
            self._take(_EMPTY_LINE)
            self._take(_BLANKS if self.flow_level or not self.allow_simple_key else _SPACES)
            if not self.scan_line_break():  # type: ignore[no-untyped-call]
                return
            if not self.flow_level:
                self.allow_simple_key = True

    def fetch_flow_collection_start(self, TokenClass: Any) -> None:
        self._words.append(_WORD_IN_LIST if TokenClass is FlowSequenceStartToken else _WORD_IN_MAPPING)
        super().fetch_flow_collection_start(TokenClass)

    def fetch_flow_collection_end(self, TokenClass: Any) -> None:
        if self.flow_level > 0:
            self._words.pop()
        super().fetch_flow_collection_end(TokenClass)

    def _begins_list_item(self) -> bool:
        """Returns whether the current ``?`` or ``:`` is the first character of a plain item in a flow list, as in
        ``[serve, :8080]``.
        """
        return self._words[-1] is _WORD_IN_LIST and self.allow_simple_key and self.peek(1) not in _ENDS

    def check_key(self) -> bool:
        return not self._begins_list_item() and bool(super().check_key())

    def check_value(self) -> bool:
        return not self._begins_list_item() and bool(super().check_value())

    def check_plain(self) -> bool:
        if self.peek() in "?:" and self._begins_list_item():
            return bool(self._ahead(_WORD_IN_LIST))
        return bool(super().check_plain())

    def scan_plain(self) -> ScalarToken:
        """Scans an unquoted scalar, which may continue on the next lines, and returns its token."""
        start = end = self.get_mark()
        parts: list[str] = []
        gap: list[str] = []
        while self.peek() != "#" and (word := self._take(self._words[-1])):
            self.allow_simple_key = False
            parts += *gap, word
            end = self.get_mark()
            blanks = self._take(_BLANKS)
            gap = self._folded_breaks() if self.peek() in _BREAKS else [blanks]
            if not any(gap) or (not self.flow_level and self.column <= self.indent):
                break
        return ScalarToken("".join(parts), True, start, end)

    def _folded_breaks(self) -> list[str]:
        """Consumes the line breaks within an unquoted scalar, and returns the text that they stand for. The list
        is empty if the document ends there.
        """
        breaks: list[str] = []
        while line_break := self.scan_line_break():  # type: ignore[no-untyped-call]
            breaks.append(line_break)
            self.allow_simple_key = True
            if self.check_document_start() or self.check_document_end():  # type: ignore[no-untyped-call]
                return []
            self._take(_EMPTY_LINE if self._ahead(_EMPTY_LINE).isspace() else _SPACES)
            if self.column > self.indent:
                self._take(_BLANKS)
        return (breaks[1:] or [" "]) if breaks[0] == "\n" else breaks

    def scan_flow_scalar(self, style: str) -> Any:
        """Scans a quoted scalar, and returns its token. Surrogate pairs are joined, because JSON escapes a
        character above U+FFFF, such as an emoji, as such a pair.
        """
        try:
            token: Any = super().scan_flow_scalar(style)
            token.value = token.value.encode("utf-16", "surrogatepass").decode("utf-16")
        except (ValueError, OverflowError) as exc:
            raise self._error("an escape sequence stands for no character; write a backslash as \\\\") from exc
        return token

    def scan_anchor(self, TokenClass: Any) -> Any:
        """Scans an anchor or alias, and returns its token. Unlike in PyYAML, its name may contain dots and most
        other punctuation.
        """
        start = self.get_mark()
        self.forward()
        if not (name := self._take(_ANCHOR)):
            raise self._error("text that begins with * or & must be put in quotes")
        return TokenClass(name, start, self.get_mark())

    def scan_tag(self) -> TagToken:
        """Scans a tag, and returns its token. Unlike in PyYAML, a tab may end the tag."""
        start = self.get_mark()
        tag = next(_TAG.finditer(self._take(_TAG)))
        value = (None, tag["verbatim"] or "!") if not tag["suffix"] else (tag["handle"], tag["suffix"])
        return TagToken(value, start, self.get_mark())

    def scan_block_scalar_indicators(self, _start_mark: Any) -> tuple[bool | None, int | None]:
        """Scans the indicators after the ``|`` or ``>`` of a block scalar. Returns whether final line breaks are
        kept (``+``) or stripped (``-``), and the indentation. Each is None if it is not given.
        """
        header = self._take(_BLOCK_HEADER)
        digit = header.strip("+-")
        keeps_breaks = None if header == digit else "+" in header
        indentation = int(digit) if digit else None
        return keeps_breaks, indentation

    def scan_block_scalar_ignored_line(self, start_mark: Any) -> None:
        self._take(_BLANKS)
        super().scan_block_scalar_ignored_line(start_mark)
