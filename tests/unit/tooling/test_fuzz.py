"""Some damaged inputs for each parser; ``make fuzz`` runs a million."""

import pytest
from fuzz.checks import findings, tried
from fuzz.targets import TARGETS


@pytest.mark.parametrize("name", TARGETS)
def test_good_inputs_are_taken(name: str) -> None:
    target = TARGETS[name]
    for data in target.seeds():
        target.run(data)


@pytest.mark.parametrize("name", TARGETS)
def test_damaged_inputs_are_refused_or_taken(name: str) -> None:
    found = list(findings(name, seed=1, numbers=range(60 * TARGETS[name].share)))
    assert not found, f"{found[0].what}\n{found[0].trace}\n{found[0].data[:2000]!r}"


def test_what_no_parser_may_do_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    def fails(_data: bytes) -> None:
        raise KeyError("a")

    monkeypatch.setitem(TARGETS, "dns", TARGETS["dns"]._replace(run=fails))
    finding = tried("dns", b"")
    assert finding is not None
    assert finding.what.startswith("KeyError in ")
