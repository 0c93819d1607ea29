"""The site of ``make site``, opened from its files in a browser that has no network."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect
from support.browser import chromium, opened
from support.pages import PAGES, ROOT, anchors

pytestmark = pytest.mark.e2e

#: What a user searches for, and the page in ``docs/`` that has the answer.
SEARCHES = {
    "undo down -v": "guides/volumes",
    "host died": "runbooks/lost-host",
    "fixed address": "reference/fixed-addresses",
    "disk full": "runbooks/symptoms",
    "upgrade Docker": "guides/upgrade",
    "static IP": "reference/fixed-addresses",
    "cron job": "guides/schedules",
    "restore backup": "guides/backups",
    "private registry": "guides/images",
    "firewall ports": "guides/firewalls",
    "changelog": "upgrade-notes",
}


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("manual")
    subprocess.run([sys.executable, ROOT / "deploy/gen-site.py", directory], check=True)
    return directory / "site"


@pytest.fixture(scope="module")
def page(site: Path) -> Iterator[Page]:
    """A browser's page. The fixture fails at its end if the page has asked for anything outside the site."""
    urls: list[str] = []
    with chromium() as browser, opened(browser, "about:blank", offline=True, reduced_motion="reduce") as page:
        page.on("request", lambda request: urls.append(request.url))
        yield page
    assert not [url for url in urls if not url.startswith((site.as_uri(), "blob:"))]


def test_the_search_has_the_right_page_among_its_first_three_results(site: Path, page: Page) -> None:
    page.goto((site / "docs/index.html").as_uri())
    page.locator("dialog").wait_for(state="attached")
    page.locator(".md-search__button").click()
    field, results = page.get_by_role("combobox"), page.get_by_role("option")
    missed = {}
    for query, answer in SEARCHES.items():
        field.fill(query)
        expect(results.first).to_be_visible()
        found = results.evaluate_all("links => links.slice(0, 3).map(link => link.pathname)")
        if not any(path.endswith(f"/docs/{answer}.html") for path in found):
            missed[query] = found
        field.clear()
        expect(results).to_have_count(0)
    assert not missed


def test_every_page_is_there_with_the_anchors_that_it_has_on_github(site: Path) -> None:
    for source in PAGES:
        name = "index.html" if source.name == "README.md" else f"{source.stem}.html"
        html = (site / source.relative_to(ROOT)).with_name(name).read_text()
        assert not [anchor for anchor in anchors(source) if f' id="{anchor}"' not in html], source


@pytest.mark.parametrize(
    ("start", "link", "text"),
    [
        ("index", "Contributing", "Your first change"),
        ("index", "decisions", "A small etcd client"),
        ("start/tutorial", "an ordinary Compose file", "pyswarm.drill.check"),
    ],
    ids=["outside docs", "directory", "source file"],
)
def test_a_link_may_lead_to_any_part_of_the_repository(
    site: Path, page: Page, start: str, link: str, text: str
) -> None:
    page.goto((site / f"docs/{start}.html").as_uri())
    with page.expect_navigation():
        page.get_by_role("article").get_by_role("link", name=link, exact=True).click()
    expect(page.locator("article, body > pre")).to_contain_text(text)


def test_the_navigation_follows_the_table_of_contents(site: Path, page: Page) -> None:
    page.goto((site / "docs/guides/volumes.html").as_uri())
    data = page.get_by_role("navigation", name="Guides").get_by_role("navigation", name="Data")
    expect(data.get_by_role("link", name="Keep a standby")).to_be_visible()


def test_code_in_a_numbered_list_stays_in_its_item(site: Path, page: Page) -> None:
    page.goto((site / "CONTRIBUTING.html").as_uri())
    expect(page.locator("article ol > li > pre").first).to_contain_text("make check")
