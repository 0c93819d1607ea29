"""Runs ``pyswarm.daemon``, ``pyswarm.manager`` or ``pyswarm.gateway`` under the fault injector.

Usage: python -P launch.py DIRECTORY MODULE [ARGUMENT...]

The faults begin when the process has imported its modules and starts its event loop. A daemon starts its manager
and its gateway through this program too.
"""

import asyncio
import os
import runpy
import socket
import sys
import threading
import time
import traceback
from collections.abc import Callable, Coroutine, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
import uvloop

from pyswarm.common.runtime.starting import importing

sys.path.append(str(Path(__file__).resolve().parents[1]))
with importing():
    from injection import faults
    from injection.bugs import Bugs
    from injection.protocol import FaultKind, FaultPlan, HostFiles, ProcessExit, ProcessReport, replace_file

    from pyswarm.common.runtime.failures import FAILURES
sys.path.pop()

_POLL_S = 0.2
#: The method with whose return each process has started, as (module, class, method).
_LAST_STEP_OF_START = {
    "daemon": ("pyswarm.daemon.membership.init_join_leave", "NodeService", "start"),
    "manager": ("pyswarm.manager.manager", "Manager", "start"),
    "gateway": ("pyswarm.gateway.local_listener", "LocalListener", "start"),
}


class InjectedProcess:
    """Follows the plans for this process, and reports on it."""

    def __init__(self, directory: str, process: str) -> None:
        self._directory = directory
        self._process = process
        self._files = HostFiles(Path(directory), socket.gethostname())
        # The logs are opened now, as opening may fail later.
        self._fault_log, self._exit_log = (
            os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
            for path in (self._files.faults, self._files.exits)
        )
        self._dice = faults.Dice(process, self._log_fault)
        self._bugs = Bugs()
        self._has_started = False

    async def run(self, main: Coroutine[Any, Any, Any]) -> Any:
        """Runs the process's main coroutine with faults, and returns its result."""
        self._launch_children_here()
        self._notice_start()
        faults.install(self._dice)
        loop = asyncio.get_running_loop()
        plan = self._read_plan()
        follower = threading.Thread(target=self._follow_plans, args=(loop, plan), name="injector", daemon=True)
        self._dice.spared_thread = follower
        follower.start()
        self._adopt(plan)
        try:
            return await main
        except Exception as exc:
            self._log_exit(exc)
            raise

    def _launch_children_here(self) -> None:
        @faults.wrap(asyncio, "create_subprocess_exec")
        def create(original: Callable[..., Any], *argv: Any, **kwargs: Any) -> Any:
            if argv[2:4] in (("-m", "pyswarm.manager"), ("-m", "pyswarm.gateway")):
                argv = (*argv[:2], __file__, self._directory, *argv[3:])
            return original(*argv, **kwargs)

    def _notice_start(self) -> None:
        module, owner, method = _LAST_STEP_OF_START[self._process]

        @faults.wrap(getattr(sys.modules[module], owner), method)
        async def start(original: Callable[..., Any], *args: Any) -> None:
            await original(*args)
            self._has_started = True

    def _read_plan(self) -> FaultPlan:
        return msgspec.json.decode(self._files.plan.read_bytes(), type=FaultPlan)

    def _adopt(self, plan: FaultPlan) -> None:
        self._bugs.plant(plan.bugs)
        self._dice.follow(plan)

    def _follow_plans(self, loop: asyncio.AbstractEventLoop, plan: FaultPlan) -> None:
        reported = None
        while True:
            time.sleep(_POLL_S)
            newest = self._read_plan()
            if newest != plan:
                plan = newest
                self._adopt(plan)
            if reported != plan and self._has_started:
                # An event loop that is stuck gives no report, but must still get the next plan.
                with suppress(TimeoutError, RuntimeError):
                    report = asyncio.run_coroutine_threadsafe(_report(plan), loop).result(timeout=1)
                    replace_file(self._files.report(self._process), report)
                    reported = plan

    def _log_fault(self, kind: FaultKind, what: str) -> None:
        now = time.strftime("%T", time.gmtime())
        os.write(self._fault_log, f"{now} {self._process} {kind} {what!a}\n".encode())

    def _log_exit(self, error: BaseException) -> None:
        names = tuple(type(cause).__name__ for cause in _causes(error))
        ended = ProcessExit(self._process, self._has_started, names, "".join(traceback.format_exception(error)))
        os.write(self._exit_log, msgspec.json.encode(ended) + b"\n")


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__cause__


async def _report(plan: FaultPlan) -> ProcessReport:
    tasks = [task.get_name() for task in asyncio.all_tasks() if _name_of(task.get_coro()) == "_keep_running"]
    threads = [t.name for t in threading.enumerate() if _name_of(vars(t).get("_target")) == "keep_running"]
    errors_ago_s = {failing.part: time.monotonic() - failing.last_s for failing in FAILURES.failing()}
    return ProcessReport(os.getpid(), plan.number, frozenset([*tasks, *threads]), errors_ago_s)


def _name_of(function: object) -> str:
    return getattr(function, "__name__", "")


def main() -> None:
    directory, module, *arguments = sys.argv[1:]
    process = InjectedProcess(directory, module.removeprefix("pyswarm."))
    faults.wrap(uvloop, "run")(lambda original, coroutine: original(process.run(coroutine)))
    sys.argv[1:] = arguments
    runpy.run_module(module, run_name="__main__")


if __name__ == "__main__":
    main()
