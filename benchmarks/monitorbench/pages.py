"""Measures the page in Chromium. Times are taken in the page, up to the frame after the change."""

import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial

from netbench.report import Comparison
from playwright.sync_api import Browser, CDPSession, Page
from storebench.figures import log
from support.browser import chromium, opened
from support.dashboard import visit

from monitorbench.swarm import LargeSwarm

#: What shows that a view has its data.
VIEWS = {
    "/": ".tiles",
    "/nodes": "table[aria-label=Nodes] tbody tr",
    "/services": "table[aria-label=Services] tbody tr",
    "/map": "table[aria-label=hosts] tbody tr",
}
#: An hour in which a task fails each second, delivered in a tenth of the time.
FAILURES, FAILURES_PER_S = 3600, 10
WATCHED_VIEWS = ("/", "/services", "/events")
#: The page reads at most four times a second, and a change should meet it at rest.
REST_S = 1.0

_HELPERS = """
window.longestTaskMs = 0;
new PerformanceObserver((list) => {
  for (const task of list.getEntries()) longestTaskMs = Math.max(longestTaskMs, task.duration);
}).observe({ type: "longtask" });
window.shownAt = (selector, text = "") => new Promise((resolve) => {
  const observer = new MutationObserver(() => {
    const found = [...document.querySelectorAll(selector)];
    if (!found.some((element) => element.textContent.toLowerCase().includes(text))) return;
    observer.disconnect();
    requestAnimationFrame(() => setTimeout(() => resolve(performance.now())));
  });
  observer.observe(document, { childList: true, characterData: true, subtree: true });
  setTimeout(() => resolve(Infinity), 60000);
});
window.firstScreenAt = shownAt(".tiles");
"""
_OPEN = """async ([view, selector]) => {
  const beganMs = performance.now();
  longestTaskMs = 0;
  location.hash = view;
  return await shownAt(selector) - beganMs;
}"""
_FILTER = """async () => {
  const [beganMs, input] = [performance.now(), document.querySelector("main input[type=search]")];
  input.value = "7";
  input.dispatchEvent(new Event("input"));
  return await shownAt(".table-bar [role=status]", " of ") - beganMs;
}"""


@contextmanager
def timed_page(browser: Browser, url: str) -> Iterator[Page]:
    """Opens the first screen in a new profile, with the scripts that take the times."""
    with opened(browser, "about:blank") as page:
        page.add_init_script(_HELPERS)
        # The browser is still busy with the new profile.
        time.sleep(REST_S)
        page.goto(url)
        yield page


def time_to_problem(page: Page, service: str, fail: Callable[[], object]) -> float:
    """Returns the seconds from the call of ``fail`` until the first screen has a problem of the service."""
    page.evaluate("(name) => { window.shown = shownAt('.problem h2', name) }", service)
    time.sleep(REST_S)
    began_s = time.time()
    fail()
    return float(page.evaluate("async () => Date.now() - performance.now() + await shown")) / 1000 - began_s


def bench_views(swarm: LargeSwarm, repeat: int) -> list[Comparison]:
    """Measures how long the dashboard takes to open and filter each view, and to show a failed task. Each round
    has a new browser profile, so nothing is cached.
    """
    opening: dict[str, list[float]] = defaultdict(list)
    filtering: dict[str, list[float]] = defaultdict(list)
    blocked: dict[str, list[float]] = defaultdict(list)
    failure_s = []
    with swarm.dashboard() as url, chromium() as browser:
        for number in range(repeat):
            with timed_page(browser, url) as page:
                opening["first screen"].append(page.evaluate("firstScreenAt") / 1000)
                for view in ("/nodes", "/services", "/map"):
                    opening[view].append(page.evaluate(_OPEN, [view, VIEWS[view]]) / 1000)
                    time.sleep(REST_S)
                    filtering[view].append(page.evaluate(_FILTER) / 1000)
                    blocked[view].append(page.evaluate("longestTaskMs") / 1000)
                visit(page, "/")
                service = swarm.services[number % len(swarm.services)]
                failure_s.append(time_to_problem(page, service, partial(swarm.ask, "fail", service=service)))
    return [
        Comparison("opening", "s", opening, limits={"first screen": 1.0}),
        Comparison("from a keystroke in the filter to the new list", "s", filtering),
        Comparison("longest task of the page, if over 50 ms", "s", blocked),
        Comparison("from a node's report to the first screen", "s", {"large": failure_s}, limits={"large": 1.0}),
    ]


def bench_memory(swarm: LargeSwarm, _repeat: int) -> list[Comparison]:
    """Measures the heap and DOM nodes of open dashboard pages while tasks keep failing, each time after garbage
    collection. The first reading waits until there are problems to show.
    """
    seconds = FAILURES * len(swarm.services) / 1000 / FAILURES_PER_S
    heaps: dict[str, list[float]] = {}
    elements: dict[str, list[float]] = {}
    with swarm.dashboard() as url, chromium() as browser, ExitStack() as stack, swarm.failing(FAILURES_PER_S):
        sessions: dict[str, CDPSession] = {}
        for view in WATCHED_VIEWS:
            page = stack.enter_context(opened(browser, url))
            page.wait_for_selector(VIEWS["/"])
            visit(page, view)
            sessions[view] = page.context.new_cdp_session(page)
        for moment, wait_s in (("start", 15.0), ("middle", seconds / 2), ("end", seconds / 2)):
            page.wait_for_timeout(wait_s * 1000)
            for view, session in sessions.items():
                session.send("HeapProfiler.collectGarbage")
                heaps[f"{view} at the {moment}"] = [session.send("Runtime.getHeapUsage")["usedSize"] / 1e6]
                elements[f"{view} at the {moment}"] = [session.send("Memory.getDOMCounters")["nodes"]]
            log(f"{moment}: {swarm.cluster.get('/pyswarm/status')['Summary']}")
    return [Comparison("heap", "MB", heaps), Comparison("DOM", "nodes", elements)]
