"""``make screenshot``: makes ``docs/dashboard.png`` again.

The picture shows three small stacks on three hosts of the lab, which are all healthy.
"""

import json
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
VIEWPORT = {"width": 1280, "height": 428}
_SETTLE_TIMEOUT_MS = 180_000
#: The replicas of each service, by its stack.
_STACKS = {"shop": {"web": 3, "api": 2, "worker": 1}, "blog": {"web": 2}, "wiki": {"web": 1, "search": 1}}


def main() -> None:
    with TemporaryDirectory() as directory, installed_hosts("shot", Path(directory)) as swarm:
        with step("deploy the stacks"):
            swarm.create()
            file = Path(directory) / "stack.yaml"
            for stack, replicas in _STACKS.items():
                server = {"image": "busybox:latest", "command": "httpd -f"}
                services = {name: {**server, "deploy": {"replicas": count}} for name, count in replicas.items()}
                file.write_text(json.dumps({"services": services}))
                pyswarm(swarm, "stack", "deploy", "--detach", "--resolve-image=never", "-c", str(file), stack)
        with (
            step("take the picture"),
            dashboard_of(swarm.lab, "h1") as url,
            chromium() as browser,
            opened(browser, url, viewport=VIEWPORT) as page,
        ):
            healthy = page.get_by_role("table", name="Stacks").get_by_text("healthy")
            expect(healthy).to_have_count(len(_STACKS), timeout=_SETTLE_TIMEOUT_MS)
            expect(page.get_by_role("meter", name="Memory")).to_have_count(3, timeout=_SETTLE_TIMEOUT_MS)
            expect(page.locator("main")).to_contain_text("Nothing is broken")
            page.screenshot(path=PICTURE, animations="disabled")
    print(f"Wrote {PICTURE.relative_to(ROOT)}")


if __name__ == "__main__":
    main()
