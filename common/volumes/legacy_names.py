"""Reads from its name why a release before 0.7 has set a copy aside, as those releases left no mark. Pure.

No other code takes a meaning from such a name. Use it only for what a manager or a node of those releases has made
or reports.
"""

import posixpath
import re
from datetime import UTC, datetime

from pyswarm.common.types.copies import SetAside, SetAsideReason
from pyswarm.common.types.replacement import KEPT_DIRECTORY, KEPT_INFIX

_NUMBERED = re.compile(r"(.+)-(unsent|standby)(-\d+)?")
_REPLACED = re.compile(rf"(.+){KEPT_INFIX}(\d{{8}}-\d{{6}})")


def mark_in_name(name: str) -> SetAside | None:
    """Returns what a name or path such as ``NAME-unsent``, ``NAME-standby-2`` or ``NAME-replaced-TIME`` says about
    its copy, or None for any other name.
    """
    if found := _NUMBERED.fullmatch(name):
        return SetAside(reason=SetAsideReason(found[2]), name=_former_name(found[1]))
    if found := _REPLACED.fullmatch(name):
        try:
            at = datetime.strptime(found[2], "%Y%m%d-%H%M%S").replace(tzinfo=UTC)
        except ValueError:
            return None
        return SetAside(reason=SetAsideReason.REPLACED, at=at, name=_former_name(found[1]))
    return None


def _former_name(stem: str) -> str:
    """Returns the name or path for which ``kept_stem`` returns ``stem``."""
    directory = posixpath.dirname(stem)
    return posixpath.dirname(directory) if posixpath.basename(directory) == KEPT_DIRECTORY else stem
