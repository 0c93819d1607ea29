"""The client tells a swarm whose release is too old from every other error."""

import asyncio
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest
from support.gateway_fakes import running_gateway

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import DaemonError, Unsupported
from pyswarm.common.compatibility.formats import decode_spec
from pyswarm.common.errors import FailedPrecondition, NotFound, PyswarmError
from pyswarm.common.types import ServiceSpec
from pyswarm.proto.errors import error_from_rpc


def leader_lacks_the_call() -> None:
    metadata = grpc.aio.Metadata()
    raise error_from_rpc(grpc.aio.AioRpcError(grpc.StatusCode.UNIMPLEMENTED, metadata, metadata), "10.0.0.1:2377")


def leader_cannot_read_the_spec() -> None:
    decode_spec(b"\xc1\x0a\x80", ServiceSpec, newest=9)


def object_is_missing() -> None:
    raise NotFound("page not found")


def state_forbids_it() -> None:
    raise FailedPrecondition("the volume is being moved")


async def error_of(tmp_path: Path, refuse: Callable[[], None], command: Callable[[Client], object]) -> DaemonError:
    """Returns the error of ``command``, run against a real gateway whose manager answers with ``refuse``."""

    async def answer(*_args: Any, **_named: Any) -> None:
        refuse()

    async with running_gateway(tmp_path) as rig:
        rig.node.become("manager")
        rig.control.call = rig.control.list_nodes = answer
        with closing(Client(rig.host)) as client, pytest.raises(DaemonError) as caught:
            await asyncio.to_thread(command, client)
    return caught.value


def list_zones(client: Client) -> None:
    client.get("/pyswarm/zones")


@pytest.mark.parametrize(("method", "path"), [("GET", "/pyswarm/of-a-later-release"), ("PUT", "/pyswarm/volumes")])
async def test_an_unknown_route_is_unsupported_and_no_missing_object(
    tmp_path: Path, method: str, path: str
) -> None:
    async with running_gateway(tmp_path) as rig:
        with pytest.raises(Unsupported, match=r"pyswarm \S+ at .* does not support this command") as caught:
            await asyncio.to_thread(Client(rig.host).request, method, path)
    assert caught.value.status != 404


@pytest.mark.parametrize("refuse", [leader_lacks_the_call, leader_cannot_read_the_spec])
async def test_an_older_host_behind_the_gateway_is_unsupported(tmp_path: Path, refuse: Callable[[], None]) -> None:
    error = await error_of(tmp_path, refuse, list_zones)
    assert isinstance(error, Unsupported)
    with pytest.raises(PyswarmError) as original:
        refuse()
    assert str(error) == str(original.value)


@pytest.mark.parametrize(("refuse", "status"), [(object_is_missing, 404), (state_forbids_it, 400)])
async def test_other_errors_are_not_unsupported(tmp_path: Path, refuse: Callable[[], None], status: int) -> None:
    error = await error_of(tmp_path, refuse, list_zones)
    assert not isinstance(error, Unsupported)
    assert error.status == status
