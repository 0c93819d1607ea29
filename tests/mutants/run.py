"""Takes each safeguard out in turn, in a copy of the package, and runs the tests that must notice.

Only those mutants run whose code or tests have changed since their tests last caught them, unless mutants are
named. The exit code is 1 if a mutant survives, or if the tests fail with every safeguard in place.
"""

import argparse
import concurrent.futures
import json
import os
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from catalogue import MUTANTS
from forks import Outcome, run_tests
from locate import ROOT, find_test, fingerprint, mutated
from long.inputs import CAUGHT_MUTANTS_FILE
from long.runner import write_records
from safeguard import Mutant

TIME_LIMIT_S = 180
#: The limit for the tests of all mutants in one run.
TIME_LIMIT_OF_ALL_S = 1800
_CAUGHT_FILE = ROOT / CAUGHT_MUTANTS_FILE


def run_without_safeguard(mutant: Mutant) -> Outcome:
    """Runs a mutant's tests until one of them fails."""
    return run_tests(mutated(mutant), ["-x", *map(find_test, mutant.tests)], TIME_LIMIT_S)


def run_with_all_safeguards(mutants: list[Mutant], jobs: int) -> Outcome:
    """Runs the mutants' tests on an unchanged copy. A test that fails there would seem to catch any mutant."""
    tests = sorted({find_test(test) for mutant in mutants for test in mutant.tests})
    workers = ["-n", str(min(jobs, len(tests) - 1)), "--dist", "loadgroup"]
    return run_tests({}, [*workers, *tests], TIME_LIMIT_OF_ALL_S)


def verdict_of(outcome: Outcome) -> str:
    """Returns the test that has caught a mutant, or why no test has."""
    if outcome.failed_tests:
        return outcome.failed_tests[0].removeprefix("tests/")
    last_line = outcome.output.strip().rpartition("\n")[2]
    return "SURVIVED" if outcome.has_passed else f"INCONCLUSIVE: {last_line}"


def main() -> int:
    """Runs the chosen mutants, and prints a line for each mutant and a summary."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", help="run these mutants, due or not")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1)
    given = parser.parse_args()
    known = {mutant.name: mutant for mutant in MUTANTS}
    if unknown := [name for name in given.names if name not in known]:
        parser.error(f"there is no mutant {', '.join(unknown)}: tests/mutants/of_*.py list the mutants")
    fingerprints = {name: fingerprint(mutant) for name, mutant in known.items()}
    caught = dict(json.loads(_CAUGHT_FILE.read_text()).items() & fingerprints.items())
    chosen = [known[name] for name in given.names or known if given.names or name not in caught]
    print(f"{len(chosen)} of {len(known)} mutants to run", flush=True)
    if not chosen:
        return 0
    began_s = time.monotonic()
    # The loaded process and its forks inherit these variables.
    os.environ.update(PYTHONDONTWRITEBYTECODE="", PYTHONHASHSEED="0")
    unchanged = run_with_all_safeguards(chosen, given.jobs)
    if not unchanged.has_passed:
        print(f"The tests fail with every safeguard in place:\n{unchanged.output}")
        return 1
    with concurrent.futures.ThreadPoolExecutor(given.jobs) as pool:
        for mutant, outcome in zip(chosen, pool.map(run_without_safeguard, chosen), strict=True):
            print(f"{mutant.name:38} {verdict_of(outcome)}", flush=True)
            caught.pop(mutant.name, None)
            if outcome.failed_tests:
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
