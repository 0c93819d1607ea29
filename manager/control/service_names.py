"""Generates random names for services that are created without a name, as Docker does."""

import secrets
from collections.abc import Callable

_MOODS = (
    "able", "amber", "bold", "brave", "bright", "calm", "clear", "clever", "cosy", "eager", "fair", "fond",
    "frank", "gentle", "glad", "happy", "jolly", "keen", "kind", "lively", "lucid", "merry", "mild", "neat",
    "nimble", "patient", "quick", "quiet", "sharp", "steady", "sunny", "swift", "upbeat", "vivid", "warm", "wise",
)  # fmt: skip
_NAMES = (
    "babbage", "bell", "curie", "darwin", "diffie", "dijkstra", "einstein", "euler", "faraday", "fermat", "floyd",
    "gauss", "goodall", "hamilton", "hopper", "hypatia", "kepler", "knuth", "lamport", "liskov", "lovelace",
    "meitner", "newton", "noether", "pascal", "perlman", "ramanujan", "ritchie", "shannon", "tesla", "turing",
)  # fmt: skip
_NAME_TRIES = 20


def new_name(is_taken: Callable[[str], bool]) -> str:
    """Returns a random name like ``keen_hopper`` that is not taken. If several tries find no free name, a random
    number is appended.
    """
    name = ""
    for _ in range(_NAME_TRIES):
        name = f"{secrets.choice(_MOODS)}_{secrets.choice(_NAMES)}"
        if not is_taken(name):
            return name
    return f"{name}{secrets.randbelow(10**9)}"
