"""What every tier shares: ``tests/support`` is importable as ``support``, the lab's API client as ``lab.api``.

With ``-n`` the tests run side by side in several workers, which ``support/sharing.py`` gives their files.
"""

import fcntl
import gc
import os
import signal
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Generator, Iterator
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
import structlog
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES, FailureRecord
from pyswarm.manager.consensus.state import Store

sys.path[:0] = [str(Path(__file__).parent), str(Path(__file__).parent.parent / "deploy")]

from support import daemon_warnings, seeds, stock_client, tiers  # noqa: E402
from support.enough import FixtureTeardown  # noqa: E402
from support.incidents import IncidentWatch  # noqa: E402
from support.names import NOTES  # noqa: E402

if TYPE_CHECKING:
    from support.sharing import Sharing

#: The fixtures that take long to make and are shared by several files, and what ``sharing.py`` calls them.
SHARED = {
    "formed": "cluster",
    "managers": "managers",
    "host": "engine",
    "mesh_hosts": "hosts",
    "parity_host": "parity",
}
#: The files that take minutes although they have few tests. They start first, so that no run ends with them.
EARLY_FILES = ("test_injected_faults.py",)

# Engines, their helpers and etcd are written in Go. Dozens of them share the processors here, so threads that look
# for work and frequent garbage collection only cost time: a ninth of what starting a container takes.
os.environ.update(GOMAXPROCS="1", GOGC="400")

# Logged tracebacks are plain, as in the daemons. Highlighting one with its variables takes tenths of a second.
structlog.configure(
    processors=[
        *structlog.get_config()["processors"][:-1],
        structlog.dev.ConsoleRenderer(colors=False, exception_formatter=structlog.dev.plain_traceback),
    ]
)

# How long an example takes depends on the machine more than on the code.
settings.register_profile(
    "explore", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=False
)
# The same examples in each run, so that a test fails because of a change, and not by chance.
settings.register_profile("seeded", parent=settings.get_profile("explore"), derandomize=True, database=None)
settings.load_profile("seeded")


@pytest.fixture(autouse=True)
def _every_store_is_valid(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """After every test the invariants of each store it made hold."""
    made: list[Store] = []
    make = Store.__init__

    def remember(store: Store, clock: Clock, *more: Callable[[], str]) -> None:
        make(store, clock, *more)
        made.append(store)

    monkeypatch.setattr(Store, "__init__", remember)
    yield
    for store in made:
        store.validate()


@pytest.fixture(autouse=True)
def _no_part_fails(request: pytest.FixtureRequest) -> Iterator[None]:
    """A loop that raises is run again, which would hide its bug. So a test fails after an unexpected error in this
    process, unless the test uses the fixture ``failures``.
    """
    FAILURES.clear()
    yield
    if "failures" not in request.fixturenames and (tracebacks := FAILURES.tracebacks()):
        pytest.fail(f"the part {tracebacks[0].part} has failed:\n{tracebacks[0].text}", pytrace=False)


@pytest.fixture(autouse=True)
def _no_lab_has_incidents() -> Iterator[None]:
    """A test fails after an exit or a failed part in a lab, unless the test has declared that."""
    yield
    if incidents := IncidentWatch.take_from_all_labs():
        pytest.fail("\n".join(["incidents that no test has declared:", *incidents]), pytrace=False)


@pytest.fixture
def failures() -> FailureRecord:
    """The record of this process's failing parts, for a test that makes a part fail."""
    return FAILURES


def pytest_sessionstart() -> None:
    if settings().derandomize:
        # Examples would include constants of all loaded modules, and so depend on the tests that ran before.
        providers._get_local_constants = lambda: providers._local_constants


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(tiers.Times())
    config.pluginmanager.register(daemon_warnings)
    config.pluginmanager.register(seeds)
    only_unit_tests = all("tests/unit" in argument for argument in config.args)
    if not hasattr(config, "workerinput") and not only_unit_tests:  # workers inherit it
        stock_client.provide()
    if config.getoption("numprocesses", None):  # never in a worker
        os.environ[NOTES] = tempfile.mkstemp(prefix="names-")[1]


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Has the garbage collector leave the collected tests alone, and run as seldom as in a manager. It would take
    a fifth of the collection's processor time, and a tenth of that of the unit and component tests."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(50_000, 50, 100)
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, object, object]:
    """Lets one worker at a time collect a file. The first compiles it, and the others find that in the cache."""
    if not isinstance(collector, pytest.Module) or not hasattr(collector.config, "workerinput"):
        return (yield)
    with collector.path.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """In a worker, sorts long files first, and marks those that share an expensive fixture."""
    if not hasattr(config, "workerinput"):
        return
    tests_in = Counter(item.path for item in items)

    def rank(item: pytest.Item) -> tuple[int, bool, int, Path]:
        tier = tiers.rank_of(tiers.tier_of(item.nodeid))
        return tier, item.path.name not in EARLY_FILES, -tests_in[item.path], item.path

    items.sort(key=rank)
    used: dict[Path, set[str]] = {}
    for path, group in groupby(items, key=lambda item: item.path):
        tests = list(group)
        used[path] = SHARED.keys() & {name for test in tests for name in getattr(test, "fixturenames", ())}
        for thing in (SHARED[fixture] for fixture in used[path]):
            for test in tests:
                test.add_marker(pytest.mark.xdist_group(f"{thing}:{path.name}"))
    config.pluginmanager.register(FixtureTeardown(used))


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> "Sharing":
    from support.sharing import Sharing

    return Sharing(config, log)


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish(session: pytest.Session) -> None:
    """When all workers have ended nothing of theirs stays, however they ended."""
    workers = session.config.pluginmanager.getplugin("dsession")
    if workers is None or workers.nodemanager is None:
        return
    from support.leftovers import sweep

    interrupted = signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        notes, folder = Path(os.environ.pop(NOTES)), session.config._tmp_path_factory.getbasetemp()
        for what in sweep(workers.nodemanager.testrunuid, dict.fromkeys(notes.read_text().split()), folder):
            print(f"removed what a worker left: {what}", file=sys.stderr)
        notes.unlink()
    finally:
        signal.signal(signal.SIGINT, interrupted)
