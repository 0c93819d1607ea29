"""Which differences between a copy of a live path and the host's files count as the user's edits."""

import pytest

from pyswarm.cli.deploy.storage.directories.live_baseline import (
    Edit,
    HostFile,
    LiveState,
    LocalFile,
    find_edits,
    names_to_compare,
)
from pyswarm.common.volumes.file_digests import ABSENT

MOVED_AT_S, BEFORE_S, AFTER_S = 100.0, 50.0, 150.0
NAME = b"app.conf"
NO_EDIT, EDIT, CONFLICT = [], [Edit(NAME, is_conflict=False)], [Edit(NAME, is_conflict=True)]


def state_with(*versions: bytes) -> LiveState:
    return LiveState(MOVED_AT_S, {NAME: versions} if versions else {})


def test_the_host_is_not_asked_about_a_file_that_has_not_changed_here() -> None:
    assert names_to_compare(state_with(b"1", b"2"), {NAME: LocalFile(b"2", AFTER_S)}) == []


@pytest.mark.parametrize(
    ("local", "on_host", "expected"),
    [
        pytest.param(b"3", b"2", EDIT, id="edited"),
        pytest.param(b"3", b"3", NO_EDIT, id="copied by other means"),
        pytest.param(b"3", b"app", CONFLICT, id="edited, and rewritten by the application"),
        pytest.param(b"3", ABSENT, CONFLICT, id="edited, and removed by the application"),
        pytest.param(b"1", b"2", EDIT, id="reverted"),
        pytest.param(b"1", b"app", NO_EDIT, id="an older clone of the application's file"),
    ],
)
def test_a_known_file(local: bytes, on_host: bytes, expected: list[Edit]) -> None:
    state = state_with(b"1", b"2")
    for _ in range(2):
        edits, state = find_edits(state, {NAME: LocalFile(local, AFTER_S)}, {NAME: HostFile(on_host, True)})
        assert edits == expected


@pytest.mark.parametrize(
    ("is_first_copy", "changed_at_s", "on_host", "expected"),
    [
        pytest.param(False, AFTER_S, HostFile(ABSENT, False), EDIT, id="added"),
        pytest.param(False, AFTER_S, HostFile(b"app", True), CONFLICT, id="added, and made by the application"),
        pytest.param(False, BEFORE_S, HostFile(b"app", False), NO_EDIT, id="a copy from before the move"),
        pytest.param(True, AFTER_S, HostFile(b"old", False), EDIT, id="edited in the first copy"),
        pytest.param(
            True, AFTER_S, HostFile(b"app", True), NO_EDIT, id="the first clone of the application's file"
        ),
    ],
)
def test_an_unknown_file(
    is_first_copy: bool, changed_at_s: float, on_host: HostFile, expected: list[Edit]
) -> None:
    state = LiveState(MOVED_AT_S) if is_first_copy else state_with()
    for _ in range(2):
        edits, state = find_edits(state, {NAME: LocalFile(b"mine", changed_at_s)}, {NAME: on_host})
        assert edits == expected


def test_an_edit_that_has_arrived_is_forgotten_when_the_application_rewrites_the_file() -> None:
    local = {NAME: LocalFile(b"2", AFTER_S)}
    _, state = find_edits(state_with(b"1"), local, {NAME: HostFile(b"2", True)})
    assert find_edits(state, local, {NAME: HostFile(b"app", True)})[0] == NO_EDIT
