"""The errors of real engines, 20.10 to 28 and with both image stores, for the answers of a registry."""

import pytest

from pyswarm.common.docker.registry_refusals import RegistryRefusal, refusal_in
from pyswarm.common.text import escaped, one_line

HEAD = 'Head "https://registry.example/v2/app/manifests/1"'
ACCESS, RATE_LIMIT = RegistryRefusal.ACCESS, RegistryRefusal.RATE_LIMIT


@pytest.mark.parametrize(
    ("error", "refusal"),
    [
        ("unauthorized: authentication required", ACCESS),
        ("denied", ACCESS),
        ("errors:\ndenied: requested access to the resource is denied\nunauthorized: log in\n", ACCESS),
        (f"{HEAD}: unauthorized: incorrect username or password", ACCESS),
        (f"{HEAD}: no basic auth credentials", ACCESS),
        (f"{HEAD}: error parsing HTTP 403 response body: invalid character '<'", ACCESS),
        (f"{HEAD}: unknown: Bad credentials", ACCESS),
        ("unknown: Authentication is required", ACCESS),
        ("unknown: Forbidden", ACCESS),
        ("unexpected status from HEAD request to https://r/v2/a: 403 Forbidden", ACCESS),
        ("failed to fetch oauth token: unexpected status: 401 Unauthorized", ACCESS),
        ("unknown: Not Found", None),
        ('Get "https://r/v2/": Forbidden', None),  # A proxy has refused the connection.
        (f"{HEAD}: toomanyrequests: You have reached your limit", RATE_LIMIT),
        ("error parsing HTTP 429 response body: no error details found in HTTP response body", RATE_LIMIT),
        ("unknown: unexpected status from HEAD request to https://r/v2/a: 429 Too Many Requests", RATE_LIMIT),
        ("error from registry: You have reached your unauthenticated pull rate limit.", RATE_LIMIT),
        ("error from registry: Rate exceeded", RATE_LIMIT),
        ("manifest unknown: manifest unknown", None),
        ("error from registry: unknown", None),
        ('Get "https://r/v2/": dial tcp 192.0.2.1:443: connect: permission denied', None),
        ('Head "https://r/v2/denied/toomanyrequests/manifests/1": EOF', None),
        ("authorization denied by plugin guard: no", None),
    ],
)
def test_only_a_refusal_by_the_registry_is_recognized(error: str, refusal: RegistryRefusal | None) -> None:
    assert {refusal_in(text) for text in (error, escaped(error), one_line(error, 400))} == {refusal}
