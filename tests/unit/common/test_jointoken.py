"""Join tokens: their format, and the error for an invalid one."""

import contextlib
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.ids import base36, new_id
from pyswarm.common.security.join_token import new_join_token, root_digest, same_token, token_digest
from pyswarm.manager.ca import create_root


def test_a_token_carries_the_digest_of_its_root() -> None:
    root, _ = create_root(new_id())
    token = new_join_token(root)
    assert re.fullmatch(r"SWMTKN-1-[0-9a-z]{50}-[0-9a-z]{25}", token)
    assert token_digest(token) == root_digest(root)


def test_each_token_is_new_and_each_root_has_its_own_digest() -> None:
    (one, _), (two, _) = create_root("a"), create_root("a")
    assert new_join_token(one) != new_join_token(one)
    assert root_digest(one) != root_digest(two)


@pytest.mark.parametrize("cut", [1, 5, 25, 26, 60])
def test_a_truncated_token_is_refused_without_being_repeated(cut: int) -> None:
    root, _ = create_root("a")
    token = new_join_token(root)[:-cut]
    with pytest.raises(InvalidArgument) as refusal:
        token_digest(token)
    assert "\n" not in str(refusal.value)
    assert token[10:] not in str(refusal.value)


@given(st.text(max_size=100))
def test_any_text_is_parsed_as_a_token_or_refused(text: str) -> None:
    with contextlib.suppress(InvalidArgument):
        assert len(token_digest(text)) == 50


def test_an_empty_token_matches_nothing() -> None:
    assert not same_token("", "")
    assert same_token("x", "x")
    assert not same_token("x", "y")


@given(st.integers(min_value=0, max_value=2**128 - 1))
def test_base36_keeps_every_number_in_25_characters(number: int) -> None:
    text = base36(number, 25)
    assert len(text) == 25
    assert int(text, 36) == number
