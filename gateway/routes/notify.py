"""The endpoints ``/pyswarm/notify``, which manage the targets to which the swarm sends notifications. They are for
admins only.
"""

from typing import Annotated

import msgspec
from aiohttp import web

from pyswarm.common.types import EPOCH
from pyswarm.common.types.notify import check_name, check_url
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class _Target(msgspec.Struct, rename={"name": "Name", "url": "URL"}):
    name: str = ""
    url: str = ""


class _Silence(msgspec.Struct, rename="pascal"):
    seconds: Annotated[int, msgspec.Meta(ge=0, lt=2**32)]


async def listing(request: web.Request) -> web.Response:
    """Lists the notification targets without their URLs, and says until when notifications are silenced."""
    control = await request.app[BACKEND].control()
    found = await control.fetch(calls.LIST_NOTIFIERS, pb.ListNotifiersRequest(stale=flag(request, "stale")))
    targets = [
        {"Name": target.name, "Scheme": target.scheme, "FailingSince": target.failing_since, "Error": target.error}
        for target in found.targets
    ]
    silent_until = None if found.silent_until == EPOCH else found.silent_until
    return json_response({"Targets": targets, "SilentUntil": silent_until})


async def add(request: web.Request) -> web.Response:
    """Adds a notification target, or changes the URL of an existing target."""
    given = convert(decode_json(await request.read()), _Target, "target")
    # The name is checked before the managers audit it, as it may be a URL by mistake.
    check_url(check_name(given.name), given.url)
    control = await request.app[BACKEND].control()
    await control.call(calls.ADD_NOTIFIER, pb.NotifierRequest(name=given.name, url=given.url))
    return web.Response(status=204)


async def remove(request: web.Request) -> web.Response:
    """Removes a notification target."""
    control = await request.app[BACKEND].control()
    await control.call(calls.REMOVE_NOTIFIER, pb.NotifierRequest(name=check_name(request.match_info["name"])))
    return web.Response(status=204)


async def test(request: web.Request) -> web.Response:
    """Makes the leader send a test message to a notification target, or call the URL of a target that only gets
    heartbeats.
    """
    control = await request.app[BACKEND].control()
    await control.call(calls.TEST_NOTIFIER, pb.NotifierRequest(name=check_name(request.match_info["name"])))
    return web.Response(status=204)


async def silence(request: web.Request) -> web.Response:
    """Silences notifications for the body's ``Seconds``, or changes or ends a silence. With a node's ID in the
    query's ``reboot``, the silence covers only what that node's reboot causes.
    """
    given = convert(decode_json(await request.read()), _Silence, "silence")
    control = await request.app[BACKEND].control()
    wanted = pb.SilenceRequest(duration_s=given.seconds, rebooted_node_id=request.query.get("reboot", ""))
    await control.call(calls.SILENCE_NOTIFIERS, wanted)
    return web.Response(status=204)


ROUTES = (
    Route("GET", "/pyswarm/notify", listing),
    Route("POST", "/pyswarm/notify/add", add),
    Route("POST", "/pyswarm/notify/silence", silence),
    Route("POST", "/pyswarm/notify/{name}/test", test),
    Route("DELETE", "/pyswarm/notify/{name}", remove),
)
