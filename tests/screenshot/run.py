"""``make screenshot``: makes ``docs/dashboard.png`` again.

The picture shows the example shop on three hosts of the lab, after its worker has lost the table that it needs.
"""

import sys
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy"), str(ROOT / "benchmarks")]

from playwright.sync_api import expect  # noqa: E402
from support.browser import chromium, opened  # noqa: E402
from support.created_swarm import installed_hosts  # noqa: E402
from support.dashboard import dashboard_of  # noqa: E402
from support.shop import Shop  # noqa: E402
from support.steps import step  # noqa: E402

PICTURE = ROOT / "docs/dashboard.png"
#: The picture's size. It is low, so that it fits on the README's first screen.
VIEWPORT = {"width": 1280, "height": 436}
_CRASH_LOOP_TIMEOUT_MS = 180_000


def main() -> None:
    with TemporaryDirectory() as directory, installed_hosts("shot", Path(directory)) as swarm:
        with step("deploy the shop"):
            swarm.create()
            shop = Shop(swarm, Path(directory) / "shop")
            shop.import_base_image()
            shop.compose("up")
            swarm.wait_healthy()
        with (
            step("break the worker, and take the picture"),
            dashboard_of(swarm.lab, "h1") as url,
            chromium() as browser,
            opened(browser, url, viewport=VIEWPORT) as page,
        ):
            shop.compose("exec", "db", "psql", "shop", "--command=ALTER TABLE orders RENAME TO sales")
            problem = page.get_by_role("group").filter(has_text="shop_worker is in a crash loop")
            expect(problem).to_contain_text("UndefinedTable", timeout=_CRASH_LOOP_TIMEOUT_MS)
            page.screenshot(path=PICTURE, animations="disabled")
    print(f"Wrote {PICTURE.relative_to(ROOT)}")


if __name__ == "__main__":
    main()
