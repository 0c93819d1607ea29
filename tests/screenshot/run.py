"""``make screenshot``: makes ``docs/dashboard.png`` again.

The picture shows a small project on three hosts of the lab. Its worker crashes, because it uses a wrong port.
"""

import re
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy"), str(ROOT / "benchmarks")]

from playwright.sync_api import expect  # noqa: E402
from support.browser import chromium, opened  # noqa: E402
from support.created_swarm import installed_hosts  # noqa: E402
from support.dashboard import dashboard_of  # noqa: E402
from support.steps import step  # noqa: E402
from support.volume_commands import pyswarm  # noqa: E402

PICTURE = ROOT / "docs/dashboard.png"
#: The picture's size. It is low, so that it fits on the README's first screen.
VIEWPORT = {"width": 1280, "height": 448}
_CRASH_LOOP_TIMEOUT_MS = 180_000
_STACK = """
services:
  web: {image: "busybox:latest", command: httpd -f, deploy: {replicas: 3}}
  api: {image: "busybox:latest", command: httpd -f}
  worker:
    image: busybox:latest
    command: wget http://api:8000/orders
    deploy: {restart_policy: {delay: 2s}}
"""


def main() -> None:
    with TemporaryDirectory() as directory, installed_hosts("shot", Path(directory)) as swarm:
        with step("deploy the shop"):
            swarm.create()
            file = Path(directory) / "stack.yaml"
            file.write_text(_STACK)
            pyswarm(swarm, "stack", "deploy", "--detach", "--resolve-image=never", "-c", str(file), "shop")
        with (
            step("take the picture"),
            dashboard_of(swarm.lab, "h1") as url,
            chromium() as browser,
            opened(browser, url, viewport=VIEWPORT) as page,
        ):
            problem = page.get_by_role("group").filter(has_text="shop_worker is in a crash loop")
            expect(problem).to_contain_text("Connection refused", timeout=_CRASH_LOOP_TIMEOUT_MS)
            expect(page.locator("main")).to_contain_text(re.compile(r"4\s*of 5 running"))
            page.screenshot(path=PICTURE, animations="disabled")
    print(f"Wrote {PICTURE.relative_to(ROOT)}")


if __name__ == "__main__":
    main()
