"""``make inject``: runs a round of injected faults for each seed, one round after the other."""

import argparse
import random
import sys
import traceback
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path[:1] = [str(ROOT / "tests"), str(ROOT / "deploy")]

import pytest  # noqa: E402
from injection.round import run_round  # noqa: E402


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=120.0, help="how long the faults last [120]")
    parser.add_argument("seeds", nargs="*", type=int, metavar="SEED", help="[a random seed]")
    options = parser.parse_args()
    failed = []
    for seed in options.seeds or [random.randrange(1000)]:
        try:
            run_round(f"inj{seed % 1000}", seed, options.seconds)
        except (Exception, pytest.fail.Exception):  # noqa: BLE001 - the other seeds still run
            traceback.print_exc()
            failed.append(seed)
        print(f"seed {seed}: {'FAILED' if seed in failed else 'passed'}", flush=True)
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
