"""How long a pull may go without news, with an engine that downloads three layers at a time."""

import pytest

from pyswarm.agent.engine.pulls import Pull, Pulls, PullTimeouts, parse_progress
from pyswarm.agent.engine.versions import manifests_wait

TIMEOUTS = PullTimeouts(answer_s=30, download_s=120, turn_s=600)
PULLING = {"id": "latest", "status": "Pulling from app"}
WAITING = {"id": "a1", "status": "Waiting"}


def downloading(current: int) -> dict[str, object]:
    return {"id": "a1", "status": "Downloading", "progressDetail": {"current": current, "total": 9}}


def begun(pulls: Pulls, *lines: dict[str, object], now_s: float = 0) -> Pull:
    pull = pulls.begin(now_s)
    for line in lines:
        pull.record_progress(line, now_s)
    return pull


def test_a_pull_from_a_silent_registry_is_given_up_even_if_other_pulls_progress() -> None:
    pulls = Pulls(TIMEOUTS)
    dead, good = begun(pulls), begun(pulls, PULLING)
    good.record_progress(downloading(5), 29)
    deadline = pulls.deadline(dead, manifests_wait=False)
    assert (deadline.end_s, deadline.is_queued) == (30, False)
    assert deadline.reason == "no answer from the registry for 30 s"


def test_a_pull_that_waits_for_its_turn_goes_on_while_other_pulls_progress() -> None:
    pulls = Pulls(TIMEOUTS)
    waits, good = begun(pulls, PULLING, WAITING), begun(pulls, PULLING)
    for now_s in range(0, 5000, 100):
        good.record_progress(downloading(now_s), now_s)
        deadline = pulls.deadline(waits, manifests_wait=False)
        assert (deadline.end_s, deadline.is_queued) == (now_s + 600, True)
    pulls.end(good, 5000)
    assert pulls.deadline(waits, manifests_wait=False).end_s == 5600


def test_a_stopped_download_is_given_up_before_the_pulls_that_wait_for_it() -> None:
    pulls = Pulls(TIMEOUTS)
    stopped, waits = begun(pulls, PULLING, downloading(5)), begun(pulls, PULLING, WAITING)
    for now_s in range(100):
        stopped.record_progress(downloading(5), now_s)
    deadline = pulls.deadline(stopped, manifests_wait=False)
    assert (deadline.end_s, deadline.is_queued) == (120, False)
    assert deadline.end_s < pulls.deadline(waits, manifests_wait=False).end_s


def test_a_pull_whose_layer_is_being_extracted_does_not_count_as_silent() -> None:
    pulls = Pulls(TIMEOUTS)
    pull = begun(pulls, PULLING, downloading(5), {"id": "a1", "status": "Extracting"})
    assert pulls.deadline(pull, manifests_wait=False).is_queued


def test_a_pull_without_an_answer_may_be_waiting_if_the_engine_queues_manifests() -> None:
    pulls = Pulls(TIMEOUTS)
    silent, good = begun(pulls), begun(pulls, PULLING)
    good.record_progress(downloading(5), 29)
    assert pulls.deadline(silent, manifests_wait=True).end_s == 629
    pulls.end(good, 50)
    deadline = pulls.deadline(silent, manifests_wait=True)
    assert (deadline.end_s, deadline.is_queued) == (80, False)


def test_one_silent_registry_gives_another_no_more_time() -> None:
    pulls = Pulls(TIMEOUTS)
    first, _ = begun(pulls), begun(pulls)
    assert pulls.deadline(first, manifests_wait=True).end_s == 30


@pytest.mark.parametrize(
    ("version", "expected"),
    [("29.0.0", True), ("30.1", True), ("28.5.2+dfsg4", False), ("", False), ("dev", False)],
)
def test_engines_from_version_29_queue_manifests(version: str, expected: bool) -> None:
    assert manifests_wait(version) is expected


def test_lines_of_a_pull_that_are_no_json_object_are_ignored() -> None:
    assert parse_progress(b"\r\n") == parse_progress(b"[]") == {}
    assert parse_progress(b'{"error": "denied"}') == {"error": "denied"}
