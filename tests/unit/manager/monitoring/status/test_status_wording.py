"""How the status makes a sentence of a phrase."""

import pytest

from pyswarm.manager.monitoring.status.wording import instruction, sentence


@pytest.mark.parametrize(
    "phrase", ["h2: the node is down", "alpha has not answered", "shop_db failed", "a/data is full"]
)
def test_a_name_keeps_its_case(phrase: str) -> None:
    assert sentence(phrase) == f"{phrase}."


def test_an_ordinary_word_gets_a_capital() -> None:
    assert sentence("the node is down.") == "The node is down."


def test_advice_gets_a_capital_whatever_its_first_word_is() -> None:
    assert instruction("point the records at the hosts") == "Point the records at the hosts."
    assert instruction("wait; the swarm tries again") == "Wait; the swarm tries again."
    assert instruction("'pyswarm secret update' replaces it") == "'pyswarm secret update' replaces it."
    assert instruction("") == ""
