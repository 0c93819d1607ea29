"""A program: a Socket.IO server on port 80, which answers the event ``echo`` with its data and hostname.

``GET /`` returns the hostname.
"""

import socket

import socketio
from aiohttp import web


async def hostname(_request: web.Request) -> web.Response:
    return web.Response(text=socket.gethostname())


if __name__ == "__main__":
    server, app = socketio.AsyncServer(async_mode="aiohttp"), web.Application()
    server.on("echo", lambda _session, data: [data, socket.gethostname()])
    server.attach(app)
    app.router.add_get("/", hostname)
    web.run_app(app, port=80, shutdown_timeout=1)
