"""Gives labs and namespaces unique names, so that tests can run side by side on one machine."""

import os
from pathlib import Path

#: The file in which the workers of a run record the names that they use, for `leftovers.py`.
NOTES = "PYSWARM_TEST_NAMES"


def own(name: str) -> str:
    """Returns a name for something on the machine, such as a lab, that no other process's tests use.

    Its prefix differs between the tests of two checkouts ($PYSWARM_LAB_PREFIX) and between the workers of one run.
    """
    checkout = os.environ.get("PYSWARM_LAB_PREFIX", "")
    worker = os.environ.get("PYTEST_XDIST_WORKER", "").removeprefix("gw")
    full = f"{checkout or 'w'}{worker}{name}" if worker else f"{checkout}{name}"
    if notes := os.environ.get(NOTES):
        with Path(notes).open("a") as file:
            file.write(f"{full}\n")
    return full
