"""An action of the dashboard sends the same request as the command that the page shows for it."""

import asyncio
import json
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest
from support.gateway_fakes import run
from support.recorder import recording_daemon, said

from pyswarm.cli.api.endpoint import DaemonEndpoint
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.dashboard.server import DashboardServer

SPEC = {
    "Name": "web",
    "Labels": {},
    "Mode": {"Replicated": {"Replicas": 1}},
    "TaskTemplate": {"ContainerSpec": {"Image": f"app:1@sha256:{'0' * 64}"}, "ForceUpdate": 0},
}


def press(server: DashboardServer, action: str, body: Any) -> None:
    url = f"http://127.0.0.1:{server.server_address[1]}/api/services/web/{action}"
    urlopen(
        Request(url, json.dumps(body).encode(), {"Authorization": f"Bearer {server.token}"}), timeout=30
    ).close()


@pytest.mark.parametrize(
    ("action", "body", "argv"),
    [
        ("scale", {"Replicas": 3}, ("scale", "web=3")),
        ("restart", {}, ("update", "--force", "web")),
        ("rollback", {"Version": 7}, ("rollback", "web")),
    ],
    ids=["scale", "restart", "rollback"],
)
async def test_an_action_is_its_command(tmp_path: Path, action: str, body: Any, argv: tuple[str, ...]) -> None:
    async with recording_daemon(tmp_path) as daemon:
        daemon.answers["/services/web"] = {"ID": "s" * 25, "Version": {"Index": 7}, "Spec": SPEC}
        assert (await run("pyswarm", "service", *argv, "-d", PYSWARM_HOST=daemon.host))[0] == 0
        with DashboardServer(DaemonHost(DaemonEndpoint(daemon.host)), 0) as server:
            await asyncio.gather(
                asyncio.to_thread(server.handle_request), asyncio.to_thread(press, server, action, body)
            )
    by_command, by_page = ((path, query, said(spec)) for path, query, _, spec in daemon.posted)
    assert by_page == by_command
