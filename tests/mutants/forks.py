"""Runs tests on a changed copy of the package, in a fork of a process that has loaded pytest and the libraries.

That process loads no module of pyswarm, so each fork imports its own copy, as a new process would.
"""

import multiprocessing
import os
import re
import shutil
import signal
import sys
import sysconfig
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import pytest
from locate import COMPONENTS, ROOT

#: The libraries that take long to import. None of them starts a thread when it is imported.
_LIBRARIES = (
    "aiodocker aiohttp.web click cryptography.x509 dnslib hypothesis.strategies msgspec prometheus_client "
    "pyroute2 pysyncobj pytest structlog yaml"
)
#: The time that an interrupted test gets to take its lab down.
_CLEANUP_S = 60
_FORKS = multiprocessing.get_context("forkserver")
_FORKS.set_forkserver_preload(["__main__", *_LIBRARIES.split()])


class Outcome(NamedTuple):
    """The end of a run of pytest. Unless the run has passed or names a failed test, the run proves nothing."""

    has_passed: bool
    failed_tests: list[str]
    output: str


def run_tests(changed: Mapping[str, str], arguments: Sequence[str], limit_s: float) -> Outcome:
    """Runs pytest on a package that has the sources in ``changed`` instead of the repository's."""
    with tempfile.TemporaryDirectory(prefix="mutant-") as name:
        folder = Path(name)
        _copy_package(folder / "pyswarm", changed)
        _add_environment(folder)
        (folder / "output").touch()
        fork = _FORKS.Process(target=_run_pytest, args=(folder, arguments))
        fork.start()
        fork.join(limit_s)
        if fork.pid is not None and fork.is_alive():
            os.kill(fork.pid, signal.SIGINT)
            fork.join(_CLEANUP_S)
            fork.kill()
            fork.join()
            return Outcome(False, [], f"{(folder / 'output').read_text()}\nno end within {limit_s:g} s")
        output = (folder / "output").read_text()
    # A captured log line may begin with ERROR too. A file that cannot be imported is not a failed test.
    failed = re.findall(r"^(?:FAILED|ERROR) (tests/\S+::\S+)", output, re.MULTILINE)
    return Outcome(fork.exitcode == 0, failed, output)


def _run_pytest(folder: Path, arguments: Sequence[str]) -> None:
    """Runs in the fork, and ends the fork with pytest's exit code."""
    with (folder / "output").open("w") as output:
        os.dup2(output.fileno(), sys.stdout.fileno())
        os.dup2(output.fileno(), sys.stderr.fileno())
    os.chdir(ROOT)
    # The names of this folder's modules would hide others, such as ``run``.
    sys.path[:] = [str(folder), *(entry for entry in sys.path if Path(entry) != Path(__file__).parent)]
    sys.executable = str(folder / "bin" / "python")
    os.environ["PYTHONPATH"] = str(folder)
    # pytest warns that it cannot rewrite the assertions of the plugins that are loaded already.
    common = ["-q", "-p", "no:cacheprovider", "-W", "ignore::pytest.PytestAssertRewriteWarning"]
    sys.exit(pytest.main([*common, "--timeout=60", f"--basetemp={folder / 'tests'}", *arguments]))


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
