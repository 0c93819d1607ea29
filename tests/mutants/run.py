"""Takes each safeguard out in turn, in a copy of the package, and runs the tests that must notice.

``make mutants``, or ``python tests/mutants/run.py [--sim SEEDS] [--jobs N] [NAME ...]``. With ``--sim`` every
mutant also goes through the simulation, which is reported beside; what counts is that one of the two notices. Exit
code 1 when a mutant survives, or when the tests fail without any.
"""

import argparse
import concurrent.futures
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from catalogue import MUTANTS
from locate import COMPONENTS, ROOT, find_code, find_test, sources
from safeguard import Mutant

TIME_LIMIT_S = 180
#: For the tests of all mutants in one run.
TIME_LIMIT_OF_ALL_S = 1200
#: The exit code of `timeout`.
TIMED_OUT = 124


class InconclusiveError(Exception):
    """pytest failed, but no test did. A mistake in the list or a test that hangs proves nothing."""


class Verdict(NamedTuple):
    """The tests that noticed the missing safeguard; empty texts if none did."""

    mutant: Mutant
    by_test: str
    by_sim: str
    error: str = ""

    @property
    def caught(self) -> bool:
        return bool(self.by_test or self.by_sim)


def copy_of_the_package(folder: Path, mutant: Mutant | None) -> Path:
    """A folder for PYTHONPATH whose ``pyswarm`` is the repository's, but for one safeguard."""
    package = folder / "pyswarm"
    package.mkdir(parents=True)
    changed = mutated(mutant) if mutant is not None else {}
    for name in COMPONENTS:
        if any(file.startswith(f"{name}/") for file in changed):
            # With its bytecode, so only changed files are compiled. Python renames a *.pyc.* once it is written.
            shutil.copytree(ROOT / name, package / name, ignore=shutil.ignore_patterns("*.pyc.*"))
        else:
            (package / name).symlink_to(ROOT / name)
    for file, source in changed.items():
        (package / file).write_text(source)
    _add_environment(folder)
    return folder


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


def mutated(mutant: Mutant) -> dict[str, str]:
    """The changed sources by file. Raises ValueError if a safeguard is not found."""
    changed: dict[str, str] = {}
    # From the end, so that the other offsets stay valid.
    for (file, offset), edit in sorted(((find_code(edit), edit) for edit in mutant.edits), reverse=True):
        text = changed.get(file, sources()[file])
        changed[file] = text[:offset] + edit.new + text[offset + len(edit.old) :]
    return changed


def _run(arguments: list[str], path: Path, limit_s: float) -> tuple[bool, str]:
    """Runs Python on the package in ``path``: (did it pass, its output)."""
    argv = [str(path / "bin" / "python"), *arguments]
    env = {**os.environ, "PYTHONPATH": str(path), "PYTHONDONTWRITEBYTECODE": "", "PYTHONHASHSEED": "0"}
    # Interrupted before it is killed, so that a test can take its lab down.
    limited = ["timeout", "--foreground", "--signal=INT", "--kill-after=60", str(limit_s), *argv]
    done = subprocess.run(limited, env=env, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode == TIMED_OUT:
        return False, f"{done.stdout}{done.stderr}\nno end within {limit_s:g} s"
    return done.returncode == 0, done.stdout + done.stderr


def _run_pytest(tests: tuple[str, ...], path: Path, limit_s: float, options: list[str]) -> tuple[bool, str]:
    common = ["-q", "-p", "no:cacheprovider", "--timeout", "60", f"--basetemp={path / 'tests'}"]
    return _run(["-m", "pytest", *common, *options, *map(find_test, tests)], path, limit_s)


def first_failed_test(tests: tuple[str, ...], path: Path) -> str:
    """Runs the tests on the package in ``path``. Returns the first test that failed, or an empty string."""
    passed, output = _run_pytest(tests, path, TIME_LIMIT_S, ["-x"])
    # A captured log line may begin with ERROR too.
    failed = [
        line.split()[1] for line in output.splitlines() if line.startswith(("FAILED tests/", "ERROR tests/"))
    ]
    if not failed and not passed:
        raise InconclusiveError(output.strip().rpartition("\n")[2])
    return failed[0].removeprefix("tests/") if failed else ""


def run_simulation(seeds: int, path: Path) -> tuple[bool, str]:
    """Runs the simulation on the package in ``path``."""
    argv = ["tests/sim/run.py", "--seeds", str(seeds), "--jobs", "1", "--stop", "--quiet"]
    passed, output = _run(argv, path, TIME_LIMIT_S)
    failed = [line for line in output.splitlines() if line.startswith("seed ")]
    return passed, failed[0] if failed else output.strip()[-200:]


def judge(mutant: Mutant, seeds: int) -> Verdict:
    """Whether anything notices that this safeguard is missing."""
    with tempfile.TemporaryDirectory(prefix="mutant-") as name:
        path = copy_of_the_package(Path(name), mutant)
        by_test = by_sim = error = ""
        try:
            by_test = first_failed_test(mutant.tests, path)
        except InconclusiveError as exc:
            error = f"INCONCLUSIVE: {exc}"
        if seeds:
            passed, text = run_simulation(seeds, path)
            by_sim = "" if passed else text
    return Verdict(mutant, by_test, by_sim, error)


def without_any(mutants: list[Mutant], seeds: int, jobs: int) -> str:
    """Runs the tests on an unchanged copy. Returns the report of a failure, which makes all verdicts worthless."""
    with tempfile.TemporaryDirectory(prefix="mutant-") as name:
        path = copy_of_the_package(Path(name), None)
        tests = tuple(sorted({test for mutant in mutants for test in mutant.tests}))
        options = ["-n", str(min(jobs, len(tests) - 1)), "--dist", "loadgroup"]
        passed, text = _run_pytest(tests, path, TIME_LIMIT_OF_ALL_S, options)
        if passed and seeds:
            passed, text = run_simulation(seeds, path)
    return "" if passed else f"The tests fail with every safeguard in place:\n{text}"


def main() -> int:
    """Runs, prints a line for each mutant, and a summary."""
    parser = argparse.ArgumentParser(description="Take each safeguard out in turn.")
    parser.add_argument("names", nargs="*", help="only these mutants")
    parser.add_argument("--sim", type=int, default=0, metavar="SEEDS", help="also run the simulation on each")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1)
    given = parser.parse_args()
    known = {mutant.name: mutant for mutant in MUTANTS}
    unknown = [name for name in given.names if name not in known]
    if unknown:
        parser.error(f"no mutant {', '.join(unknown)}; there are {', '.join(known)}")
    chosen = [known[name] for name in given.names] or list(MUTANTS)
    began = time.monotonic()
    broken = without_any(chosen, given.sim, given.jobs)
    if broken:
        print(broken)
        return 1
    survivors, inconclusive = [], []
    with concurrent.futures.ThreadPoolExecutor(given.jobs) as pool:
        for verdict in pool.map(lambda mutant: judge(mutant, given.sim), chosen):
            if verdict.error:
                inconclusive.append(verdict.mutant.name)
            elif not verdict.caught:
                survivors.append(verdict.mutant.name)
            how = verdict.error or verdict.by_test or ("-" if verdict.by_sim else "SURVIVED")
            sim = "" if not given.sim else f"  simulation: {verdict.by_sim or '-'}"
            print(f"{verdict.mutant.name:38} {how}{sim}", flush=True)
    took = time.monotonic() - began
    caught = len(chosen) - len(survivors) - len(inconclusive)
    print(f"{caught} of {len(chosen)} safeguards are missed when taken out, in {took:.0f} s")
    if survivors:
        print(f"nothing notices: {', '.join(survivors)}")
    if inconclusive:
        print(f"the tests hang or cannot run: {', '.join(inconclusive)}")
    return int(caught < len(chosen))


if __name__ == "__main__":
    sys.exit(main())
