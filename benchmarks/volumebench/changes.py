"""The bytes that cross the source host's link after a hundredth of a volume's pages has changed."""

import os
import random
import re
from pathlib import Path

from support.env import wait_until

from pyswarm.common.causes import Stage
from pyswarm.manager.volume_data.operations.stages import words_of
from volumebench.figure import Figure
from volumebench.rig import BTRFS, PLAIN, TIMEOUT_S, Rig, flush

PAGE_BYTES = 8192
CHANGED_SHARE = 0.01


def bench_bytes(rig: Rig) -> list[Figure]:
    """Measures the bytes transferred for changed pages, in the last round of a move and in a round of a standby.
    Counts both directions, with all headers and the host's other traffic.
    """
    figures = []
    for kind in (BTRFS, PLAIN):
        rig.start_with_files(kind, kind, rig.size_bytes)
        figures.append(_last_round_of_move(rig, kind))
        if kind == BTRFS:
            figures.append(_standby_round(rig, kind))
        rig.clear()
    return figures


def _last_round_of_move(rig: Rig, name: str) -> Figure:
    """Measures the bytes that the last round of a move transfers after pages have changed. The task ignores
    SIGTERM, so that round waits until the task is killed.
    """
    task, directory = rig.task(name), rig.directory(name)
    operation_id = rig.begin_move(name, task.node)
    rig.wait_step(operation_id, words_of(Stage.FINISHING))
    changed_bytes, before = _change_pages(directory), _link_bytes(rig, task.node)
    rig.kill(task)
    rig.pyswarm("operation", "wait", "--quiet", operation_id)
    return _figure(f"last round of a move of {name}", _link_bytes(rig, task.node) - before, changed_bytes)


def _standby_round(rig: Rig, name: str) -> Figure:
    """Measures the bytes that are transferred to bring changed pages to a standby. Counts from before the change,
    as a round may begin during it.
    """
    host, directory = rig.task(name).node, rig.directory(name)
    rig.pyswarm("volume", "update", "--standby=1", name)
    first_bytes = wait_until(lambda: _standby_bytes(rig), TIMEOUT_S, "the first round", 0.5)
    before, changed_bytes = _link_bytes(rig, host), _change_pages(directory)
    wait_until(lambda: _standby_bytes(rig) >= first_bytes + changed_bytes, TIMEOUT_S, "the next round", 0.5)
    return _figure("round of a standby", _link_bytes(rig, host) - before, changed_bytes)


def _figure(what: str, sent_bytes: int, changed_bytes: int) -> Figure:
    return Figure(f"{what}, MB", [sent_bytes / 1e6], "changed", [changed_bytes / 1e6], "<= 2")


def _change_pages(directory: Path) -> int:
    """Overwrites scattered pages, and returns their bytes."""
    rng, changed_bytes = random.Random(0), 0
    for path in sorted(directory.iterdir()):
        pages = path.stat().st_size // PAGE_BYTES
        with path.open("r+b", buffering=0) as file:
            for page in rng.sample(range(pages), max(round(pages * CHANGED_SHARE), 1)):
                changed_bytes += os.pwrite(file.fileno(), os.urandom(PAGE_BYTES), page * PAGE_BYTES)
    flush(directory)
    return changed_bytes


def _link_bytes(rig: Rig, host: str) -> int:
    counters = rig.cluster.lab.sh(host, "cat", "/proc/net/dev").stdout.partition(" eth0:")[2].split()
    return int(counters[0]) + int(counters[8])


def _standby_bytes(rig: Rig) -> float:
    return float(re.findall(r"^pyswarm_standby_sent_bytes_total (\S+)", rig.cluster.metrics("h1"), re.M)[0])
