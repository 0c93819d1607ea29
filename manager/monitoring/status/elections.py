"""Warns of repeated elections, for the status. Pure."""

from collections.abc import Iterator

from pyswarm.common.election_times import LONGEST_ELECTION_S
from pyswarm.common.types.status import Problem, Severity

#: From how many deposed leaders on the status warns. The first two only lengthen the election timeout.
_REPEATED = 3


def repeated_elections(stalled_leaders: int) -> Iterator[Problem]:
    """Yields a warning if leaders keep being deposed although they are alive. ``stalled_leaders`` says how often
    that has happened since the last quiet time.
    """
    if stalled_leaders >= _REPEATED:
        yield Problem(
            severity=Severity.WARNING,
            kind="swarm",
            subject_id="elections",
            name="",
            title="The managers keep electing new leaders",
            cause=f"A leader was replaced {stalled_leaders} times because it did not answer, although it was "
            f"still running. Replacing a lost leader now takes up to {LONGEST_ELECTION_S:g} s.",
            remedy="Check the managers' hosts for a lack of processor time or memory, a slow disk and packet "
            "loss. Move busy services to workers, or give the hosts more resources.",
        )
