"""How the manager process ends."""

import errno
import os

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
from pyswarm.common.runtime.parent_pipe import EXIT_DISK_ERROR, EXIT_FATAL, EXIT_NOT_NOW
from pyswarm.manager.consensus.raft import RaftStorageError
from pyswarm.manager.consensus.state import CorruptStateError
from pyswarm.manager.main import exit_code


@pytest.mark.parametrize("failure", [Unavailable("x"), NotLeader(), Leaderless("x"), OutcomeUnknown("x")])
def test_the_manager_is_started_again_after_a_temporary_failure(failure: PyswarmError) -> None:
    assert exit_code(failure) == EXIT_NOT_NOW


@pytest.mark.parametrize("kind", [FailedPrecondition, LeftBehind, RaftStorageError, CorruptStateError])
def test_the_manager_is_not_started_again_after_a_permanent_failure(kind: type[PyswarmError]) -> None:
    assert exit_code(kind("x")) == EXIT_FATAL


@pytest.mark.parametrize(
    ("number", "is_founding", "code"),
    [(errno.EIO, False, EXIT_DISK_ERROR), (errno.EIO, True, EXIT_FATAL), (errno.ENOTDIR, False, EXIT_FATAL)],
)
def test_a_manager_is_started_again_after_an_error_of_its_disk(number: int, is_founding: bool, code: int) -> None:
    failure = RaftStorageError("cannot write the log")
    failure.__cause__ = OSError(number, os.strerror(number))
    assert exit_code(failure, is_founding=is_founding) == code
