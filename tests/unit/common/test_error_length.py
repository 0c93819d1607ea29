"""An error's message stays short, and keeps what the user needs."""

import pytest

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.error_length import with_short_quotes

WORDS = "some words " * 50


@pytest.mark.parametrize("quoted", [f'"{WORDS}"', f"'{WORDS}'", f'"{WORDS * 10_000}"'], ids=len)
def test_a_long_value_loses_its_middle(quoted: str) -> None:
    short = with_short_quotes(f"invalid name {quoted}: it is too long")
    assert short == f"invalid name {quoted[:100]}...{quoted[-100:]}: it is too long"
    assert with_short_quotes(short) == short


def test_a_long_word_loses_its_middle() -> None:
    assert with_short_quotes(f"network {'x' * 400} not found") == f"network {'x' * 100}...{'x' * 100} not found"


def test_a_value_without_quotes_is_cut_if_it_is_known_or_huge() -> None:
    assert with_short_quotes(f"no {WORDS}here", WORDS) == f"no {WORDS[:100]}...{WORDS[-100:]}here"
    short = with_short_quotes(f"network {WORDS * 5}not found")
    assert (short[:12], len(short), short[-15:]) == ("network some", 403, "words not found")


@pytest.mark.parametrize(
    "message",
    [
        f'"a" has {WORDS} but "b" has none',
        f"the host's {WORDS} and the users' keys",
        f"remove them with {quoted_command('pyswarm volume rm', *WORDS.split(), 'x' * 400)}",
        "; ".join([f"a backup has failed: {WORDS}"] * 10),
    ],
    ids=["between-quotations", "between-apostrophes", "command", "many-failures"],
)
def test_explanations_and_suggested_commands_stay_whole(message: str) -> None:
    assert with_short_quotes(message) == message
