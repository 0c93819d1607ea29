"""Runs ``pyswarm dashboard`` for a browser of ``support/browser.py``."""

import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager

from lab.processes import clean_environment
from playwright.sync_api import Page

from pyswarm.overlay.linux.netns import entered
from support.browser import chromium, opened
from support.lab import Lab
from support.laptop import Laptop


@contextmanager
def dashboard(*client: str, env: dict[str, str] | None = None) -> Iterator[str]:
    """Runs the dashboard during the block, and yields its URL, with the token. ``client`` is the command up to the
    word ``dashboard``.
    """
    with subprocess.Popen(
        [*client, "dashboard", "--no-open"],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        text=True,
        env=env or clean_environment(),
    ) as process:
        try:
            assert process.stdout is not None
            url = process.stdout.readline().strip()
            assert url, "the dashboard has ended without printing its address"
            yield url
        finally:
            process.terminate()


def dashboard_of(lab: Lab, host: str) -> AbstractContextManager[str]:
    """Returns a context manager that runs the dashboard against a host's socket and yields its URL. The dashboard
    runs outside the host's namespaces, as the browser does.
    """
    return dashboard("pyswarm", "-H", f"unix://{lab.socket(host)}")


@contextmanager
def page_on(laptop: Laptop, *flags: str) -> Iterator[Page]:
    """Runs the dashboard with these flags of ``pyswarm``, and a browser, on a laptop beside the lab."""
    with (
        entered(f"/run/netns/{laptop.lab.netns('sw')}"),
        dashboard("pyswarm", *flags, env=laptop.env) as url,
        chromium() as browser,
        opened(browser, url) as page,
    ):
        yield page


def visit(page: Page, view: str) -> None:
    """Goes to a view, such as ``/services/web``, as a link would."""
    page.goto(f"{page.url.partition('#')[0]}#{view}")
