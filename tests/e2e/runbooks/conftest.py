"""Each file here follows the page of its name in ``docs/runbooks``, on a swarm of its own."""

from collections.abc import Generator, Iterator
from pathlib import Path

import pytest
from support.cluster import NO_DEFAULT_BACKUPS
from support.created_swarm import CreatedSwarm, installed_hosts
from support.runbook import RUNBOOKS_DIR, Runbook


@pytest.fixture
def swarm(tmp_path: Path) -> Iterator[CreatedSwarm]:
    with installed_hosts("book", tmp_path) as made:
        made.form("--encrypted", NO_DEFAULT_BACKUPS)
        made.wait_etcd()
        yield made


@pytest.fixture
def page(swarm: CreatedSwarm, request: pytest.FixtureRequest) -> Runbook:
    name = request.path.stem.removeprefix("test_").replace("_", "-")
    book = Runbook(RUNBOOKS_DIR / f"{name}.md", swarm.lab, swarm.directory)
    book.values["/etc/pyswarm/metrics-token"] = str(swarm.directory / "metrics-token")
    return book


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> Generator[None, object, object]:
    """Fails a test that has passed without running all commands of its page."""
    result = yield
    book = pyfuncitem.funcargs["page"]
    assert isinstance(book, Runbook)
    assert not book.left(), "no test runs these commands of the page"
    return result
