"""Debian's Chromium, headless, driven by Playwright."""

import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any

from playwright.sync_api import Browser, Page, expect, sync_playwright

from support.deadline import crowd
from support.env import require_binary

#: For each step and each ``expect``, on a quiet machine.
_TIMEOUT_S = 30
#: On a busy machine too, so that a step fails with its own message before pytest's limit for the test ends it.
_MAX_TIMEOUT_S = 240
_REPORT_VIOLATIONS = """
addEventListener("securitypolicyviolation", (event) =>
  reportError(new Error(`the policy's ${event.violatedDirective} has blocked ${event.blockedURI}`)));
"""


@contextmanager
def chromium() -> Iterator[Browser]:
    """Starts the browser. Playwright runs an event loop in this thread, so no async test can run meanwhile."""
    require_binary("chromium")
    with (
        sync_playwright() as playwright,
        closing(playwright.chromium.launch(executable_path=shutil.which("chromium"))) as browser,
    ):
        yield browser


@contextmanager
def opened(browser: Browser, url: str, **options: Any) -> Iterator[Page]:
    """Opens a page in a new profile. Fails at the end after a script error or a violation of the page's CSP.

    ``options`` are those of Playwright's ``new_context``, such as ``viewport`` and ``color_scheme``.
    """
    errors: list[str] = []
    timeout_ms = min(_TIMEOUT_S * crowd(), _MAX_TIMEOUT_S) * 1000
    expect.set_options(timeout=timeout_ms)
    with closing(browser.new_context(**{"viewport": {"width": 1280, "height": 800}, **options})) as context:
        context.set_default_timeout(timeout_ms)
        context.add_init_script(_REPORT_VIOLATIONS)
        page = context.new_page()
        page.on("pageerror", lambda error: errors.append(error.stack or error.message))
        page.goto(url)
        try:
            yield page
        except Exception as exc:
            exc.add_note(f"{page.url} shows:\n{page.inner_text('body')}\nErrors of its scripts: {errors}")
            raise
    assert not errors, "\n".join(errors)
