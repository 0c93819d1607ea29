"""Which updates of a service ask for the newest build of its image."""

import json
from typing import Any

import pytest
from aiohttp.test_utils import make_mocked_request

from pyswarm.gateway.docker_json import service_views
from pyswarm.gateway.docker_json.image_requests import names_image, note_lookup
from pyswarm.gateway.docker_json.specs import read_service, service_spec

FROM_FILE = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "app:latest"}}, "Mode": {"Replicated": {}}}
PRESENT = service_spec(FROM_FILE)
SHOWN = json.loads(json.dumps(service_views.service_spec(PRESENT)))
SCALED = {**SHOWN, "Mode": {"Replicated": {"Replicas": 7}}}


@pytest.mark.parametrize(
    ("query", "raw", "looked_up", "named"),
    [
        pytest.param("", FROM_FILE, "", True, id="stack deploy --resolve-image never"),
        pytest.param("registryAuthFrom=spec", SCALED, "docker.io/library/app", True, id="--image --replicas"),
        pytest.param("registryAuthFrom=spec", SHOWN, "", True, id="--image --no-resolve-image"),
        pytest.param("registryAuthFrom=spec", SCALED, "other", False, id="--replicas"),
        pytest.param("", SCALED, "", False, id="scale"),
        pytest.param("", SHOWN, "", False, id="scale to the same number"),
        pytest.param("resolveImage=0", FROM_FILE, "app", False, id="pyswarm says no"),
        pytest.param("resolveImage=1", SCALED, "", True, id="pyswarm says yes"),
    ],
)
def test_only_an_update_that_names_the_image_asks_for_it(
    query: str, raw: Any, looked_up: str, named: bool
) -> None:
    request = make_mocked_request("POST", f"/services/web/update?{query}")
    if looked_up:
        note_lookup(request, looked_up)
    assert names_image(request, read_service(raw).value, service_spec(raw, PRESENT), PRESENT) == named


def test_a_lookup_counts_for_one_update_of_its_own_connection() -> None:
    own, other = (make_mocked_request("POST", "/services/web/update") for _ in range(2))
    note_lookup(own, "app")
    sent, given = read_service(SCALED).value, service_spec(SCALED, PRESENT)
    assert [names_image(request, sent, given, PRESENT) for request in (other, own, own)] == [False, True, False]


def test_an_update_with_credentials_that_changes_nothing_asks_for_the_image() -> None:
    request = make_mocked_request("POST", "/services/web/update", headers={"X-Registry-Auth": "e30="})
    assert names_image(request, read_service(SHOWN).value, service_spec(SHOWN, PRESENT), PRESENT)
