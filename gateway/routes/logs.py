"""The endpoints that stream logs: ``/services/{ref}/logs``, ``/tasks/{ref}/logs``, and ``/pyswarm/logs`` for
several services and for saved logs.

Docker's endpoints send no lines of forgotten tasks, as Docker's client fails on a task that it cannot inspect.
"""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, aclosing

from aiohttp import web

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import is_number
from pyswarm.gateway.backend import ASKED, BACKEND, Route, flag
from pyswarm.gateway.docker_json.query_times import moment_of
from pyswarm.gateway.streams.logs import LogStream
from pyswarm.proto.v1 import logs_pb2 as pb

_RAW_STREAM = "application/vnd.docker.raw-stream"
#: Docker's content type for two streams in one, from this API version on.
_FRAMED_STREAM, _FRAMED_API = "application/vnd.docker.multiplexed-stream", (1, 42)
_MAX_TAIL_DIGITS = 18


async def of_service(request: web.Request) -> web.StreamResponse:
    """Sends the logs of all tasks of a service."""
    options = _options(request)
    control = await request.app[BACKEND].control()
    service = await control.get_service(request.match_info["ref"])
    wanted = pb.ReadLogsRequest(service_id=service.id, options=options)
    return await _stream(request, [wanted], tty=service.spec.task_template.container_spec.tty)


async def of_task(request: web.Request) -> web.StreamResponse:
    """Sends the logs of one task."""
    options = _options(request)
    control = await request.app[BACKEND].control()
    task = await control.get_task(request.match_info["ref"])
    wanted = pb.ReadLogsRequest(task_id=task.id, options=options)
    return await _stream(request, [wanted], tty=task.spec.container_spec.tty)


async def of_services(request: web.Request) -> web.StreamResponse:
    """Sends the logs of each ``service`` in the query as one stream, in Docker's frames even for a service with a
    terminal. A stream per service would need more sessions than an SSH server allows.

    With ``saved``, the services' saved logs are included. The saved logs of each ``removed`` task or service, or
    of the removed services of a ``stack``, come first.
    """
    options, refs = _options(request), request.query.getall("service", [])
    options.saved = flag(request, "saved")
    if request.query.get("since") and not options.since:
        # To an engine, the time 0 means no time at all. Here it reaches back to all saved logs.
        options.since = "1"
    removed = pb.RemovedLogs(refs=request.query.getall("removed", []), stack=request.query.get("stack", ""))
    wanted = [pb.ReadLogsRequest(removed=removed, options=options)] if removed.refs or removed.stack else []
    if not (refs or wanted):
        raise InvalidArgument("Bad parameters: you must name at least one service")
    control = await request.app[BACKEND].control()
    ids = {(await control.get_service(ref)).id: None for ref in dict.fromkeys(refs)}
    wanted += [pb.ReadLogsRequest(service_id=service_id, options=options) for service_id in ids]
    return await _stream(request, wanted, tty=False)


def _options(request: web.Request) -> pb.LogOptions:
    options = pb.LogOptions(
        follow=flag(request, "follow"),
        stdout=flag(request, "stdout"),
        stderr=flag(request, "stderr"),
        since=moment_of(request, "since"),
        until=moment_of(request, "until"),
        tail=_tail(request.query.get("tail", "")),
        details=flag(request, "details"),
    )
    if not (options.stdout or options.stderr):
        raise InvalidArgument("Bad parameters: you must choose at least one stream")
    return options


def _tail(text: str) -> int:
    if text in ("", "all"):
        return -1
    if text.startswith("-") and is_number(text[1:]):
        raise InvalidArgument("negative tail values not supported")
    if not is_number(text) or len(text) > _MAX_TAIL_DIGITS:
        raise InvalidArgument('tail value must be a positive integer or "all"')
    return int(text)


async def _stream(request: web.Request, wanted: list[pb.ReadLogsRequest], *, tty: bool) -> web.StreamResponse:
    """Streams the logs for all requests in ``wanted`` to the client as one response. The requests must have the
    same options.
    """
    backend, options = request.app[BACKEND], wanted[0].options
    left_s = float(options.until) - backend.clock.now() if options.until else None
    if left_s is not None and left_s <= 0:
        for log_request in wanted:
            log_request.options.follow = False
    timestamps = flag(request, "timestamps")
    logs = [
        LogStream(log_request, backend.control, timestamps=timestamps, tty=tty, clock=backend.clock)
        for log_request in wanted
    ]
    kind = _RAW_STREAM if tty or request[ASKED] < _FRAMED_API else _FRAMED_STREAM
    response = web.StreamResponse(headers={"Content-Type": kind})
    response.enable_chunked_encoding()
    async with AsyncExitStack() as stack:
        streams = [await stack.enter_async_context(aclosing(log.data())) for log in logs]
        # The response starts only when it is certain that there is something to send.
        earlier = [streams.pop(0)] if wanted[0].HasField("removed") else []
        for data in (*earlier, *streams):
            await anext(data, b"")
        await response.prepare(request)
        try:
            async with asyncio.timeout(left_s if options.follow else None):
                await _copy_all(earlier, response)
                await _copy_all(streams, response)
        except TimeoutError:
            await response.write(b"".join(log.flush() for log in logs))
    await response.write_eof()
    return response


async def _copy_all(streams: list[AsyncGenerator[bytes, None]], response: web.StreamResponse) -> None:
    """Copies all ``streams`` concurrently into one response. Each piece consists of whole frames, so the pieces of
    different streams can alternate.
    """

    async def copy(data: AsyncGenerator[bytes, None]) -> None:
        async for part in data:
            if part:
                await response.write(part)

    try:
        async with asyncio.TaskGroup() as group:
            for data in streams:
                group.create_task(copy(data))
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None


ROUTES = (
    Route("GET", "/services/{ref}/logs", of_service, "viewer"),
    Route("GET", "/tasks/{ref}/logs", of_task, "viewer"),
    Route("GET", "/pyswarm/logs", of_services, "viewer"),
)
