"""Which worker takes which tests when they run side by side."""

from types import SimpleNamespace
from typing import Any

import pytest
from support.sharing import HOLDERS, Sharing


class Worker:
    """Runs the tests that it is sent, one after the other.

    Like xdist's, it only runs one when it has the next, or the end.
    """

    def __init__(self) -> None:
        self.waiting: list[int] = []
        self.ran: list[int] = []
        self.shutting_down = False
        self.gateway = SimpleNamespace(id=id(self))

    def send_runtest_some(self, indexes: list[int]) -> None:
        assert not self.shutting_down
        self.waiting += indexes

    def shutdown(self) -> None:
        self.shutting_down = True

    def run_one(self) -> int | None:
        if len(self.waiting) + self.shutting_down < 2:
            return None
        self.ran.append(self.waiting.pop(0))
        return self.ran[-1]


def share(workers: int, files: dict[str, tuple[int, str]]) -> list[list[str]]:
    """Returns the files of which each worker ran tests, in order.

    ``files``: how many tests each has, and its group.
    """
    config: Any = SimpleNamespace(getvalue=lambda _name: [f"{workers}*popen"], option=SimpleNamespace())
    made = [Worker() for _ in range(workers)]
    names = [name for name, (count, _) in files.items() for _ in range(count)]
    tests = [f"tests/{name}::test_{number}" for number, name in enumerate(names)]
    groups = [f"{files[name][1]}:{name}" if files[name][1] else None for name in names]
    sharing = Sharing(config, None)
    for worker in made:
        sharing.add_node(worker)  # type: ignore[arg-type]
    for worker in made:
        sharing.add_node_collection(worker, tests, groups)  # type: ignore[arg-type]
    sharing.schedule()
    busy = True
    while busy:
        busy = False
        for worker in made:
            if (index := worker.run_one()) is not None:
                sharing.mark_test_complete(worker, index)  # type: ignore[arg-type]
                busy = True
    assert sorted(index for worker in made for index in worker.ran) == list(range(len(tests))), "each once"
    return [list(dict.fromkeys(names[index] for index in worker.ran)) for worker in made]


@pytest.mark.parametrize("workers", [1, 2, 3, 6])
def test_expensive_fixtures_are_used_by_few_workers_and_every_file_runs_once(workers: int) -> None:
    files = {f"c{number}": (3, "cluster") for number in range(6)} | {f"f{number}": (2, "") for number in range(9)}
    taken = share(workers, files)
    assert sorted(name for names in taken for name in names) == sorted(files)
    with_cluster = [names for names in taken if any(name.startswith("c") for name in names)]
    assert len(with_cluster) == min(workers, HOLDERS["cluster"])
    for names in with_cluster:
        kinds = "".join(name[0] for name in names)
        assert kinds.rstrip("f") == "c" * kinds.count("c"), "whoever has a cluster uses it first"


def test_a_worker_gets_no_files_if_there_are_too_few() -> None:
    assert share(4, {"a": (5, "engine"), "b": (5, "engine"), "c": (1, "")})[2:] == [[], []]


def test_the_functions_of_a_split_file_go_to_several_workers() -> None:
    assert share(2, {"test_data_walks.py": (6, "")}) == [["test_data_walks.py"]] * 2
