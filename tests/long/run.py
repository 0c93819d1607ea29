"""``make test-long``: runs the parts that are due, those that are named, or the long tests of some files."""

import argparse
import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from long import parts
from long.runner import Runner, call
from support.repository import ROOT


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--list", action="store_true", help="only show which parts are due")
    parser.add_argument("chosen", nargs=argparse.REMAINDER, help="names of parts, or a path and pytest's options")
    options = parser.parse_args()
    known, chosen = parts.all_parts(), options.chosen
    runner = Runner(ROOT, known)
    if options.list:
        print(runner.table())
        return 0
    if chosen and (ROOT / chosen[0].partition("::")[0]).exists() and chosen[0] not in known:
        return call(parts.pytest_command(chosen), ROOT)
    if unknown := [name for name in chosen if name not in known]:
        sys.exit(f"{unknown[0]} is neither a part nor a file: 'make test-long-status' lists the parts")
    if os.geteuid() != 0:
        sys.exit("run this as root: the parts start real hosts")
    return runner.run(chosen or runner.due())


if __name__ == "__main__":
    sys.exit(main())
