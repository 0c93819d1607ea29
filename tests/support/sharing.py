"""Distributes the tests of one run among its workers, each a process with its own engines and hosts.

A worker takes whole files, because what the tests of a file share is made once per worker. Files that share
something expensive, such as the cluster of the end-to-end tests, say so with their ``xdist_group``. Only a few
workers have one, and they take such files before any others. Only ``SPLIT_FILES`` go to several workers.
"""

from itertools import chain
from typing import Any

import pytest
from xdist.scheduler import LoadGroupScheduling
from xdist.workermanage import WorkerController

#: How many workers may have each of the expensive things, by the part of the group's name before the colon.
HOLDERS = {"cluster": 2, "managers": 1, "engine": 1, "hosts": 1, "parity": 2}
#: Files that are given out by function: their tests share nothing, and take one worker too long.
SPLIT_FILES = ("/test_data_walks.py",)


class Sharing(LoadGroupScheduling):
    """xdist's scheduler, which calls each group a scope, with another choice of the next group for a worker."""

    def __init__(self, config: pytest.Config, log: Any) -> None:
        super().__init__(config, log)
        # Starts with the longest files, not with those that have many tests.
        config.option.loadscopereorder = False

    def _split_scope(self, nodeid: str) -> str:
        scope: str = super()._split_scope(nodeid)
        file, _, test = scope.partition("::")
        return f"{file}/{test.partition('[')[0]}" if file.endswith(SPLIT_FILES) else file

    def _assign_work_unit(self, node: WorkerController) -> None:
        scope = self._next_for(node)
        if scope is not None:
            self.workqueue.move_to_end(scope, last=False)
            super()._assign_work_unit(node)

    def _reschedule(self, node: WorkerController) -> None:
        if self.workqueue and self._next_for(node) is None and not node.shutting_down:
            node.shutdown()  # the rest is for other workers
        else:
            super()._reschedule(node)

    def _next_for(self, node: WorkerController) -> str | None:
        """Returns what a worker takes next: files that use what it has, or else any that are not reserved."""
        held = {thing for thing in HOLDERS if node in self._holders(thing)}
        taken = {thing for thing, count in HOLDERS.items() if len(self._holders(thing)) >= count}
        own = (scope for scope in self.workqueue if thing_of(scope) in held)
        free = (scope for scope in self.workqueue if thing_of(scope) not in taken)
        return next(chain(own, free), None)

    def _holders(self, thing: str) -> list[WorkerController]:
        return [node for node, work in self.assigned_work.items() if thing in {thing_of(scope) for scope in work}]


def thing_of(scope: str) -> str:
    """Returns the expensive resource that an xdist group's name begins with, such as ``cluster``. Empty for a file
    without a group.
    """
    return scope.partition(":")[0] if ":" in scope else ""
