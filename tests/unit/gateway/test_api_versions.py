"""Which versions of Docker's API clients are offered, and which one is used with an engine."""

import pytest

from pyswarm.gateway.versions import NEWEST_API, ApiVersions, parse, refusal, shown, split


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/v1.41/services", ((1, 41), "/services")),
        ("/v1.9/volumes/a%2Fb?x=/v1.2/", ((1, 9), "/volumes/a%2Fb?x=/v1.2/")),
        ("/services/v1.41/x", (None, "/services/v1.41/x")),
        ("/v1.41", (None, "/v1.41")),
        ("/version", (None, "/version")),
    ],
)
def test_the_api_version_is_read_from_the_path(path: str, expected: tuple[object, str]) -> None:
    assert split(path) == expected


def test_api_version_1_9_is_older_than_1_41() -> None:
    assert (parse("1.9") < parse("1.41"), shown(parse("1.50")), parse("1")) == (True, "1.50", (1, 0))


@pytest.mark.parametrize(
    ("oldest", "newest", "offered", "of_1_24", "of_1_48"),
    [
        ((1, 12), (1, 41), (1, 41), (1, 24), (1, 41)),  # 20.10
        ((1, 24), (1, 51), (1, 51), (1, 24), (1, 48)),  # 28.5
        ((1, 44), (1, 52), (1, 52), (1, 44), (1, 48)),  # 29.0
        ((1, 40), (1, 99), NEWEST_API, (1, 40), (1, 48)),  # a future one
    ],
)
def test_an_engine_is_asked_in_an_api_version_that_it_supports(
    oldest: tuple[int, int],
    newest: tuple[int, int],
    offered: tuple[int, int],
    of_1_24: tuple[int, int],
    of_1_48: tuple[int, int],
) -> None:
    spoken = ApiVersions(oldest, newest)
    assert (spoken.offered, spoken.nearest((1, 24)), spoken.nearest((1, 48))) == (offered, of_1_24, of_1_48)


def test_unsupported_api_versions_are_refused_with_dockers_messages() -> None:
    assert refusal((1, 42), (1, 41)) == ("client version 1.42 is too new. Maximum supported API version is 1.41")
    assert refusal((1, 23), (1, 41)) == (
        "client version 1.23 is too old. Minimum supported API version is 1.24, "
        "please upgrade your client to a newer version"
    )
    assert (refusal((1, 24), (1, 41)), refusal((1, 41), (1, 41))) == ("", "")
