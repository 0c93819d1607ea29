"""Turns a host's records of failures from JSON into plain text, for the archive of ``pyswarm support``. Pure.

In JSON, a traceback is one long line, and the redaction would not recognize a value that is escaped twice. The
records have one value on each line. They are converted line by line, so that a record whose beginning was cut off,
or that another release has written, is converted too.
"""

import json
import re
from datetime import UTC, datetime

_VALUE = re.compile(r' +(?:"(?P<key>\w+)": )?(?P<value>".*"|[-+.\de]+|null),?')
_BRACKET = re.compile(r' *(?:"(?P<key>\w+)": )?(?P<bracket>[][{}]+),?')
#: The fields with a time of day, and their names in the text.
_TIMES = {"at_s": "at", "since_s": "since"}


def readable_records(text: str) -> str:
    """Returns the records with a line such as ``part: overlay.mesh`` for each field, and with each traceback as
    Python prints it. Lines that are not JSON stay as they are.
    """
    return "".join(map(_readable, text.split("\n")))


def _readable(line: str) -> str:
    if found := _BRACKET.fullmatch(line):
        if found["key"]:
            return f"{found['key']}:\n"
        return "\n" if found["bracket"] == "}" else ""
    if (found := _VALUE.fullmatch(line)) is None:
        return f"{line}\n"
    try:
        return _field(found["key"] or "", json.loads(found["value"]))
    except (ValueError, OverflowError, OSError):
        return f"{line}\n"


def _field(key: str, value: object) -> str:
    """Returns the lines for a field, or for an item of a list if ``key`` is empty."""
    if value is None:
        return ""
    if key in _TIMES and isinstance(value, float):
        return f"{_TIMES[key]}: {datetime.fromtimestamp(value, UTC):%Y-%m-%d %H:%M:%S} UTC\n"
    text = str(value).rstrip("\n")
    if not key:
        return f"  {text}\n"
    return f"{key}:\n{text}\n" if "\n" in text else f"{key}: {text}\n"
