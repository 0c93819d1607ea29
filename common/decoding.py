"""The exceptions that msgspec raises for data that it cannot decode."""

from typing import Final

import msgspec

#: A text that is not UTF-8 raises an error of Python's own, not one of msgspec's.
UNREADABLE_DATA: Final = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)
