"""The command ``pyswarm dashboard``, which serves the swarm's web page on 127.0.0.1 and opens it in a browser."""

import html
import os
import sys
import tempfile
import threading
import webbrowser
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.dashboard.server import DashboardServer
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.garbage import resume_garbage_collection
from pyswarm.cli.shared.output import emit
from pyswarm.cli.shared.signals import signals_as_ctrl_c
from pyswarm.common.runtime.starting import share_one_arena
from pyswarm.common.text import escaped


@command("dashboard", "pyswarm dashboard\npyswarm dashboard --port 9000 --no-open")
@click.option("--no-open", is_flag=True, help="Print the address without opening a browser")
@click.option("-p", "--port", type=click.IntRange(0, 65535), default=0, help="Port on 127.0.0.1 [a free one]")
@pass_client
def dashboard(client: Client, no_open: bool, port: int) -> None:
    """Show the swarm in a web browser.

    The page is served on 127.0.0.1 until you press Ctrl-C. Whoever has its address acts with your role.
    """
    # This checks the connection, and makes ssh ask for its password now instead of at the page's first request.
    with closing(client):
        client.get("/pyswarm/whoami")
    # Each connection has a thread, whose own heap would keep the memory of its largest answer.
    share_one_arena()
    try:
        server = DashboardServer(client.host, port)
    except OSError as exc:
        raise CliError(f"cannot listen on 127.0.0.1:{port}: {exc.strerror}. Choose another --port") from exc
    # SIGTERM and SIGHUP must close the server properly too, as that ends the open shells.
    with signals_as_ctrl_c(), server, ExitStack() as cleanup, suppress(KeyboardInterrupt):
        click.echo(escaped(f"Dashboard of {client.host}. Press Ctrl-C to stop."), err=True)
        emit(server.url)
        sys.stdout.flush()
        if not no_open and _has_screen():
            _open_browser(server.url, Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="pyswarm-"))))
        resume_garbage_collection()
        server.serve_forever()


def _has_screen() -> bool:
    """Returns whether a graphical browser can presumably be opened, or ``BROWSER`` names one. Otherwise
    ``webbrowser`` would start a text browser in this terminal.
    """
    return sys.platform != "linux" or any(map(os.environ.get, ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER")))


def _open_browser(url: str, private_directory: Path) -> None:
    """Opens ``url`` in a browser, through a file in ``private_directory`` that redirects to it. The URL has the
    dashboard's access token, and other users can read a browser's command line.
    """
    page = private_directory / "dashboard.html"
    page.write_text(f'<!doctype html><meta http-equiv="refresh" content="0;url={html.escape(url)}">')
    # A thread is used because with some browsers the call returns only when the browser exits.
    threading.Thread(target=webbrowser.open, args=(page.as_uri(),), daemon=True).start()
