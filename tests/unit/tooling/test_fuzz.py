"""Each parser takes a damaged input, or refuses it with its declared error."""

import pytest
from fuzz.checks import findings, tried
from fuzz.targets import TARGETS

from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.manager.consensus.state.entry import schema_of

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("name", TARGETS)
def test_good_inputs_are_taken(name: str) -> None:
    target = TARGETS[name]
    for data in target.seeds():
        target.run(data)


def check_damaged_inputs(name: str, seed: int) -> None:
    found = list(findings(name, seed, numbers=range(60 * TARGETS[name].share)))
    assert not found, f"{name}: {found[0].what}\n{found[0].trace}\n{found[0].data[:2000]!r}"


@pytest.mark.parametrize("name", TARGETS)
def test_damaged_inputs_are_refused_or_taken(name: str) -> None:
    check_damaged_inputs(name, seed=1)


@pytest.mark.seeds(new_for_s=480)
def test_new_damaged_inputs_are_refused_or_taken(seed: int) -> None:
    for name in TARGETS:
        check_damaged_inputs(name, seed)


@pytest.mark.parametrize("name", ["entry", "snapshot"])
def test_the_seeds_of_the_store_have_the_first_format_and_those_that_are_written(name: str) -> None:
    assert {schema_of(data) for data in TARGETS[name].seeds()} >= {1, previous_release.FORMAT, NEWEST_FORMAT}


@pytest.mark.parametrize(
    ("name", "data"), [("notification-url", b"tgram://123456789:#ops/-1001"), ("move", b'{"node_id": "\x9c"}')]
)
def test_inputs_that_once_raised_are_refused(name: str, data: bytes) -> None:
    assert tried(name, data) is None


def test_what_no_parser_may_do_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    def fails(_data: bytes) -> None:
        raise KeyError("a")

    monkeypatch.setitem(TARGETS, "dns", TARGETS["dns"]._replace(run=fails))
    finding = tried("dns", b"")
    assert finding is not None
    assert finding.what.startswith("KeyError in ")
