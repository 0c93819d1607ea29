"""An engine that has lost count of a network's endpoints refuses to remove the network."""

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from pyswarm.agent.engine import NetworkBusy
from pyswarm.agent.engine.client import EngineClient
from pyswarm.agent.engine.networks import LocalNetworks
from pyswarm.common.docker.labels import NETWORK_LABEL

NETWORK = {"Id": "6ace81", "Name": "app", "Labels": {NETWORK_LABEL: "n1"}}
REFUSAL = "error while removing network: network app id 6ace81 has active endpoints"
REMEDY = (
    ", although no container runs on it; if this lasts a minute, drain this node and restart its Docker Engine"
)


@pytest.mark.parametrize(
    ("status", "listing", "remedy"),
    [(200, [{"Id": "c1"}], ""), (200, [], REMEDY), (500, {"message": "the listing has failed"}, "")],
)
async def test_a_restart_is_suggested_only_if_no_container_runs_on_the_network(
    status: int, listing: object, remedy: str
) -> None:
    async def answer(request: web.BaseRequest) -> web.Response:
        if request.method == "DELETE":
            return web.json_response({"message": REFUSAL}, status=403)
        if request.path.endswith("/containers/json"):
            return web.json_response(listing, status=status)
        return web.json_response([NETWORK] if request.path.endswith("/networks") else NETWORK)

    async with RawTestServer(answer) as server:
        client = EngineClient(f"tcp://{server.host}:{server.port}")
        try:
            with pytest.raises(NetworkBusy) as caught:
                await LocalNetworks(client).remove("n1")
        finally:
            await client.close()
    assert str(caught.value) == REFUSAL + remedy
