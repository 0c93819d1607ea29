"""How the manager process ends."""

import pytest

from pyswarm.common.errors import (
    FailedPrecondition,
    Leaderless,
    LeftBehind,
    NotLeader,
    OutcomeUnknown,
    PyswarmError,
    Unavailable,
)
from pyswarm.common.runtime.parent_pipe import EXIT_FATAL
from pyswarm.manager.consensus.raft import RaftStorageError
from pyswarm.manager.consensus.state import CorruptStateError
from pyswarm.manager.main import exit_code


@pytest.mark.parametrize("failure", [Unavailable("x"), NotLeader(), Leaderless("x"), OutcomeUnknown("x")])
def test_the_manager_is_started_again_after_a_temporary_failure(failure: PyswarmError) -> None:
    assert exit_code(failure) == 1


@pytest.mark.parametrize("kind", [FailedPrecondition, LeftBehind, RaftStorageError, CorruptStateError])
def test_the_manager_is_not_started_again_after_a_permanent_failure(kind: type[PyswarmError]) -> None:
    assert exit_code(kind("x")) == EXIT_FATAL
