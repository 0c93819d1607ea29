"""Runs ``pyswarm dashboard`` for a browser of ``support/browser.py``."""

import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager

from lab.processes import clean_environment
from playwright.sync_api import Locator, Page, expect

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


def shows(page: Page, view: str, text: str) -> None:
    """Goes to a view, which has to show the text and no error."""
    visit(page, view)
    expect(page.get_by_role("main")).to_contain_text(text)
    expect(page.get_by_role("main").get_by_text("Loading…")).to_have_count(0)
    expect(page.get_by_role("main").get_by_role("alert")).to_have_count(0)


def button(within: Page | Locator, name: str) -> Locator:
    """Returns the button with exactly this name."""
    return within.get_by_role("button", name=name, exact=True)


def act(page: Page, action: str, command: str) -> None:
    """Chooses an action, whose dialog has to show the command, and confirms it."""
    button(page, action).click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text(command)
    button(dialog, action).click()
    expect(dialog).to_have_count(0)
