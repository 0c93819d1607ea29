"""``network check``: from the manager to the hosts that check, and from the command to the manager."""

import asyncio
import json
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import aiohttp
import pytest
from msgspec.structs import replace
from support.agents import RememberingOverlay
from support.feed_hosts import query_feed
from support.gateway_fakes import run, running_gateway
from support.managers import eventually, running_cluster

from pyswarm.agent.network.dataplane import register_network_queries
from pyswarm.common.errors import NotFound
from pyswarm.common.types import (
    Finding,
    MapEntry,
    Network,
    NetworkCheck,
    NetworkMap,
    NetworkSpec,
    NodeCheck,
    NodeReport,
    NodeState,
    NodeStatus,
    ProbeResult,
    TransportProbe,
)


async def test_every_host_is_asked_and_silent_ones_are_named() -> None:
    async with running_cluster(2) as cluster:
        identities = [await cluster.add_worker(name) for name in ("h1", "h2")]
        overlay = RememberingOverlay()
        found = Finding("fdb", "missing", "M behind A", "app")
        named = ProbeResult("x", True, 1.5, transports=(TransportProbe("vxlan", True),))
        ingress = Finding("mtu", "failed", "too large", "front", repaired=False)
        overlay.finds = NodeReport(node_id="somebody else", reached=(named,), findings=(found, ingress))
        feed = query_feed(partial(register_network_queries, overlay=overlay, repair=AsyncMock(return_value=[])))

        def ready(tx: Any) -> None:
            for node in list(tx.view.nodes.values()):
                up = node.id == identities[0].node_id
                tx.update(replace(node, status=NodeStatus(state=NodeState.READY if up else NodeState.DOWN)))
            tx.create(Network(id="n" * 25, spec=NetworkSpec(name="app")))
            tx.create(Network(id="i" * 25, spec=NetworkSpec(name="front", ingress=True)))

        await cluster.store.update(ready)
        serving = asyncio.ensure_future(feed.serve(identities[0], cluster.managers[0].addr))
        try:
            await eventually(lambda: len(cluster.managers[0].queries.listening()) == 1, "the host listens")
            for manager in (0, 1):
                checked = await cluster.client(manager).check_networks(["app"])
                by_name = {node.hostname: node for node in checked.nodes}
                assert by_name["h1"] == NodeCheck(identities[0].node_id, "h1", reached=(named,), findings=(found,))
                assert by_name["h2"].error == "the node is down"
            assert overlay.checked == [("n" * 25,)] * 2
            with pytest.raises(NotFound, match="network nonet not found"):
                await cluster.client().check_networks(["app", "nonet"])
        finally:
            serving.cancel()


async def test_the_command_fails_only_for_problems_that_were_not_repaired(tmp_path: Path) -> None:
    async with running_gateway(tmp_path) as rig:

        async def pyswarm(*argv: str) -> tuple[int, str, str]:
            return await run("pyswarm", "network", "check", *argv, PYSWARM_HOST=rig.host)

        status, _, err = await pyswarm()
        assert (status, "This node is not a swarm manager" in err) == (1, True)
        rig.node.become("manager")
        repaired = Finding("fdb", "missing", "M behind A", "app")
        one = NodeCheck("n1", "h1", reached=(ProbeResult("n2", True, 0.25),), findings=(repaired,), compared=3)
        two = NodeCheck("n2", "h2", reached=(ProbeResult("n1", True, 0.5),), compared=4)
        rig.control.checked = NetworkCheck((one, two))
        status, out, err = await pyswarm()
        assert (status, err) == (0, "")
        assert out.splitlines()[-1] == (
            "2 of 2 ways between 2 hosts work, 0 probes of containers on other hosts, 7 entries compared, "
            "1 repaired in the last five minutes"
        )
        assert await pyswarm("--quiet") == (0, "", "")
        status, out, _ = await pyswarm("--format", "{{range .Nodes}}{{.Hostname}} {{end}}")
        assert out == "h1 h2 \n"
        rig.control.checked = NetworkCheck((one, replace(two, error="the node is down", reached=())))
        status, out, err = await pyswarm("-q")
        assert (status, out, err) == (1, "", "Error: the data plane is unhealthy: no answer from h2\n")
        status, out, _ = await pyswarm("--format", "json")
        assert (status, json.loads(out)["Nodes"][1]["Error"]) == (1, "the node is down")
        status, _, err = await pyswarm("nonet")
        assert (status, "nonet" in err) == (1, True)


async def test_the_names_of_a_network_come_from_the_host_itself(tmp_path: Path) -> None:
    """This also works on a worker."""
    async with (
        running_gateway(tmp_path) as rig,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(rig.socket))) as session,
    ):
        rig.node.become("worker")
        rig.node.maps["app"] = NetworkMap("app", 4097, "eth0", 4789, {"192.0.2.1": "h1"}, (MapEntry("10.0.1.2"),))
        async with session.get("http://x/v1.41/pyswarm/networks/app/map") as reply:
            assert (reply.status, (await reply.json())["VNI"]) == (200, 4097)
        async with session.get("http://x/v1.41/pyswarm/networks/nonet/map") as reply:
            assert (reply.status, await reply.json()) == (404, {"message": "network nonet not found"})
