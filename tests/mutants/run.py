"""Takes each safeguard out in turn, and runs the tests that must notice.

Only those mutants run whose code or tests have changed since their tests last caught them, unless mutants are
named. The exit code is 1 unless each of them is caught.
"""

import argparse
import concurrent.futures
import json
import os
import sys
import time
from functools import cache
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[2] / folder) for folder in ("tests", "deploy")]

from catalogue import MUTANTS
from forks import Outcome, run_tests
from locate import ROOT, differ_only_in_bodies, find_test, fingerprint, mutated, sources
from long.inputs import CAUGHT_MUTANTS_FILE
from long.runner import write_records
from safeguard import Mutant

_CAUGHT_FILE = ROOT / CAUGHT_MUTANTS_FILE


@cache
def run_with_all_safeguards(test: str, *, imports_copy: bool) -> Outcome:
    """Runs a test on the unchanged package. A test that fails there would seem to catch any mutant."""
    return run_tests({}, [test], imports_copy=imports_copy)


def judge(mutant: Mutant) -> tuple[bool, str]:
    """Returns whether a mutant is caught, and the test that has caught the mutant or why no test has."""
    changed, tests = mutated(mutant), [find_test(test) for test in mutant.tests]
    is_in_bodies = all(differ_only_in_bodies(sources()[file], source) for file, source in changed.items())
    # Not each function can get new code, and a mutant must not run with only some of its edits.
    imports_copy = len(mutant.edits) > 1 or not is_in_bodies
    outcome = run_tests(changed, tests, imports_copy=imports_copy)
    if outcome.has_passed and not imports_copy:
        # New code for a loaded function comes too late if an import calls the function.
        imports_copy = True
        outcome = run_tests(changed, tests, imports_copy=imports_copy)
    if outcome.has_passed:
        return False, "SURVIVED"
    if outcome.failure is None:
        return False, f"INCONCLUSIVE: no test has failed:\n{outcome.output}"
    failure = f"{outcome.failure.test.removeprefix('tests/')}: {outcome.failure.error}"
    if outcome.failure.is_doubtful:
        return False, f"INCONCLUSIVE: the machine is busy or the mutant is out of date: {failure}"
    unchanged = run_with_all_safeguards(outcome.failure.test, imports_copy=imports_copy)
    if not unchanged.has_passed:
        return False, f"INCONCLUSIVE: the test fails with every safeguard in place:\n{unchanged.output}"
    return True, failure


def main() -> int:
    """Runs the chosen mutants, and prints a line for each mutant and a summary."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", help="run these mutants, due or not")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1)
    given = parser.parse_args()
    known = {mutant.name: mutant for mutant in MUTANTS}
    if unknown := [name for name in given.names if name not in known]:
        parser.error(f"there is no mutant {', '.join(unknown)}: tests/mutants/of_*.py list the mutants")
    fingerprints = {name: fingerprint(known[name]) for name in given.names or known}
    caught = {name: hashed for name, hashed in json.loads(_CAUGHT_FILE.read_text()).items() if name in known}
    chosen = [known[name] for name in fingerprints if given.names or caught.get(name) != fingerprints[name]]
    print(f"{len(chosen)} of {len(known)} mutants to run", flush=True)
    if not chosen:
        return 0
    began_s = time.monotonic()
    # The loaded process and its forks inherit these variables.
    os.environ.update(PYTHONDONTWRITEBYTECODE="", PYTHONHASHSEED="0")
    with concurrent.futures.ThreadPoolExecutor(given.jobs) as pool:
        for mutant, (is_caught, verdict) in zip(chosen, pool.map(judge, chosen), strict=True):
            print(f"{mutant.name:38} {verdict}", flush=True)
            caught.pop(mutant.name, None)
            if is_caught:
                caught[mutant.name] = fingerprints[mutant.name]
            # An interrupted run keeps what it has found.
            write_records(_CAUGHT_FILE, caught)
    missed = [mutant.name for mutant in chosen if mutant.name not in caught]
    print(f"{len(chosen) - len(missed)} of {len(chosen)} were caught in {time.monotonic() - began_s:.0f} s")
    if missed:
        print(f"not caught: {' '.join(missed)}")
    return 1 if missed else 0


if __name__ == "__main__":
    sys.exit(main())
