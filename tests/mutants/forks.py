"""Runs tests on a changed package, in a fork of a process that has imported ``loaded.py``.

The fork either gives the loaded functions their changed code, which is fast, or imports a changed copy of the
package. The programs that a test starts import that copy.
"""

import importlib
import multiprocessing
import os
import shutil
import signal
import subprocess
import sys
import sysconfig
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Generator, Iterator, Mapping, Sequence
from multiprocessing.connection import Connection
from pathlib import Path
from types import CodeType
from typing import NamedTuple

import pytest
from locate import COMPONENTS, ROOT
from support.deadline import Deadline, crowd

#: The limits for a test and for a run, in seconds of a quiet machine.
_TEST_LIMIT_S, _RUN_LIMIT_S = 60, 180
#: The time that an interrupted test gets to take its lab down.
_CLEANUP_S = 60
#: The machine is busy if more processes than this share a processor.
_QUIET_CROWD = 3
_FORKS = multiprocessing.get_context("forkserver")
_FORKS.set_forkserver_preload(["__main__", "loaded"], on_error="fail")


class Failure(NamedTuple):
    """A failed test, and the first line of its error."""

    test: str
    error: str
    #: Whether the error may have a cause other than the missing safeguard.
    is_doubtful: bool


class Outcome(NamedTuple):
    """The end of a run of pytest. Unless the run has passed or has a failure, the run proves nothing."""

    has_passed: bool
    failure: Failure | None
    output: str


def run_tests(changed: Mapping[str, str], tests: Sequence[str], *, imports_copy: bool) -> Outcome:
    """Runs tests until one fails, on a package that has the sources in ``changed`` instead of the repository's."""
    failures, sender = _FORKS.Pipe(duplex=False)
    with tempfile.TemporaryDirectory(prefix="mutant-") as name, failures, sender:
        folder = Path(name)
        _copy_package(folder / "pyswarm", changed)
        _add_environment(folder)
        (folder / "output").touch()
        arguments = (folder, changed, tests, imports_copy, sender)
        fork = _FORKS.Process(target=_run_pytest, args=arguments, name=threading.current_thread().name)
        fork.start()
        deadline = Deadline(_RUN_LIMIT_S)
        while fork.is_alive() and not deadline.is_over:
            fork.join(1)
        if fork.pid is not None and fork.is_alive():
            os.kill(fork.pid, signal.SIGINT)
            fork.join(_CLEANUP_S)
            fork.kill()
            fork.join()
            return Outcome(False, None, f"{(folder / 'output').read_text()}\nno end within {_RUN_LIMIT_S} s")
        failure = failures.recv() if failures.poll() else None
        return Outcome(fork.exitcode == 0, failure, (folder / "output").read_text())


def is_doubtful(error: BaseException | None, *, is_overdue: bool) -> bool:
    """Returns whether an error comes from a name that no longer exists, or from a time limit on a busy machine.

    The limits of ``support.deadline`` raise no ``TimeoutError``, and stretch with the load.
    """
    is_late = is_overdue or isinstance(error, TimeoutError | subprocess.TimeoutExpired)
    return type(error) is NameError or (is_late and crowd() > _QUIET_CROWD)


class _Failures:
    """A pytest plugin that sends each failure out of the fork."""

    def __init__(self, sender: Connection, limit_s: float) -> None:
        self._sender, self._limit_s, self._began_s = sender, limit_s, 0.0

    def pytest_runtest_logstart(self) -> None:
        self._began_s = time.monotonic()

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(
        self, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.failed and call.excinfo:
            is_overdue = time.monotonic() - self._began_s >= self._limit_s
            line = call.excinfo.exconly(tryshort=True).partition("\n")[0][:120]
            self._sender.send(Failure(report.nodeid, line, is_doubtful(call.excinfo.value, is_overdue=is_overdue)))
        return report


def _run_pytest(
    folder: Path, changed: Mapping[str, str], tests: Sequence[str], imports_copy: bool, sender: Connection
) -> None:
    """Runs in the fork, and ends the fork with pytest's exit code."""
    with (folder / "output").open("w") as output:
        os.dup2(output.fileno(), sys.stdout.fileno())
        os.dup2(output.fileno(), sys.stderr.fileno())
    if imports_copy:
        for name in [name for name in sys.modules if name.partition(".")[0] in ("pyswarm", "support", "lab")]:
            del sys.modules[name]
    else:
        _replace_code(changed)
    os.chdir(ROOT)
    # The names of this folder's modules would hide others, such as ``run``.
    sys.path[:] = [str(folder), *(entry for entry in sys.path if Path(entry) != Path(__file__).parent)]
    sys.executable = str(folder / "bin" / "python")
    os.environ["PYTHONPATH"] = str(folder)
    # The number of the pool's thread keeps the names of labs apart, as the number of a worker does.
    os.environ["PYTEST_XDIST_WORKER"] = multiprocessing.current_process().name.rpartition("_")[2]
    limit_s = _TEST_LIMIT_S * crowd()
    # pytest warns that it cannot rewrite the assertions of the plugins that are loaded already.
    options = ["-qx", "--tb=native", "-p", "no:cacheprovider", "-W", "ignore::pytest.PytestAssertRewriteWarning"]
    arguments = [*options, f"--timeout={limit_s}", f"--basetemp={folder / 'tests'}", *tests]
    sys.exit(pytest.main(arguments, plugins=[_Failures(sender, limit_s)]))


def _replace_code(changed: Mapping[str, str]) -> None:
    """Gives the loaded functions of the changed files their new code. Leaves out those that share a name."""
    for file, source in changed.items():
        codes = list(_codes_in(compile(source, ROOT / file, "exec", dont_inherit=True)))
        counts = Counter(code.co_qualname for code in codes)
        new = {(code.co_qualname, code.co_freevars): code for code in codes if counts[code.co_qualname] == 1}
        for function in importlib.import_module("loaded").FUNCTIONS[file]:
            old = function.__code__
            function.__code__ = new.get((old.co_qualname, old.co_freevars), old)


def _codes_in(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _codes_in(constant)


def _copy_package(package: Path, changed: Mapping[str, str]) -> None:
    """Makes a package of links to the repository's files, apart from the changed files and their folders."""
    package.mkdir()
    for name in COMPONENTS:
        (package / name).symlink_to(ROOT / name)
    for file, source in changed.items():
        for folder in reversed(Path(file).parents):
            if (package / folder).is_symlink():
                _replace_link_by_links(package / folder)
        (package / file).unlink()
        (package / file).write_text(source)


def _replace_link_by_links(link: Path) -> None:
    """Replaces a link to a folder by a folder with a link to each entry."""
    original = link.readlink()
    link.unlink()
    link.mkdir()
    for entry in original.iterdir():
        if entry.name == "__pycache__":
            # The bytecode of a changed file must not reach the repository. A *.pyc.* is still being written.
            shutil.copytree(entry, link / entry.name, ignore=shutil.ignore_patterns("*.pyc.*"))
        else:
            (link / entry.name).symlink_to(entry)


def _add_environment(folder: Path) -> None:
    """A virtual environment that prefers the folder, for child processes: ``python -I`` ignores PYTHONPATH."""
    (folder / "bin").mkdir()
    for program in Path(sys.executable).parent.iterdir():
        (folder / "bin" / program.name).symlink_to(program)
    shutil.copy(Path(sys.prefix) / "pyvenv.cfg", folder)
    installed = sysconfig.get_path("purelib")
    packages = folder / Path(installed).relative_to(sys.prefix)
    packages.mkdir(parents=True)
    (packages / "mutant.pth").write_text(f"{folder}\nimport site; site.addsitedir({installed!r})\n")
