"""Numbers in a query that have more digits than Python converts."""

import pytest
from support.requests import Api


@pytest.mark.parametrize(
    "path", ["/pyswarm/volumes/data/baseline?version=", "/pyswarm/containers/web/port-forward?port="]
)
async def test_a_very_long_number_is_refused_as_invalid(manager_api: Api, path: str) -> None:
    status, answer = await manager_api("POST", path + "9" * 5000)
    assert (status, answer["message"].split()[0]) == (400, "invalid")
