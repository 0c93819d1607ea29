"""The egress network takes no address that its host needs."""

from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from pyswarm.agent.engine import subnets
from pyswarm.agent.engine.client import EngineClient
from pyswarm.agent.engine.networks import LocalNetworks
from pyswarm.common.types import HostRoute

OWN_POOLS = [{"Base": "fd00::/48", "Size": 64}, {"Base": "10.9.0.0/16", "Size": 24}]


@pytest.mark.parametrize(
    ("pools", "route", "name_server", "expected"),
    [
        (None, "192.168.1.0/24", "::1", ["172.18.0.0/16"]),
        (None, "172.18.4.0/24", "::1", ["172.19.0.0/16"]),
        (None, "172.18.4.0/24", "172.19.0.2", ["172.20.0.0/16"]),
        (None, "172.16.0.0/12", "192.168.1.1", ["192.168.16.0/20"]),
        (OWN_POOLS, "10.9.0.0/23", "::1", ["10.9.2.0/24"]),
        (OWN_POOLS, "10.8.0.0/15", "::1", []),
    ],
)
async def test_the_subnet_avoids_networks_routes_and_name_servers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, pools: Any, route: str, name_server: str, expected: list[str]
) -> None:
    (tmp_path / "resolv.conf").write_text(f"nameserver {name_server}\n")
    monkeypatch.setattr(subnets, "_RESOLV_CONFS", [str(tmp_path / "resolv.conf")])
    monkeypatch.setattr(subnets, "host_routes", lambda: [HostRoute(route, "vpn0")])
    networks: list[Any] = [{"Name": "bridge", "IPAM": {"Config": [{"Subnet": "172.17.0.0/16"}]}}]

    async def answer(request: web.BaseRequest) -> web.Response:
        if request.method == "POST":
            networks.append(await request.json())
            return web.json_response({"Id": "new"})
        return web.json_response({"DefaultAddressPools": pools} if request.path.endswith("/info") else networks)

    async with RawTestServer(answer) as server:
        client = EngineClient(f"tcp://{server.host}:{server.port}")
        try:
            await LocalNetworks(client).ensure_egress()
        finally:
            await client.close()
    assert [config["Subnet"] for config in networks[1]["IPAM"]["Config"]] == expected
