"""``make test-upgrade``: runs the long tests of this folder. The arguments choose among the ``SCENARIOS``."""

import sys
from pathlib import Path

import pytest

#: The words that choose the tests of each scenario.
SCENARIOS = {
    "three-managers": "three_managers",
    "one-manager": "only_manager",
    "volumes": "test_volumes and 0.10",
    "older-volumes": "test_volumes and 0.9",
    "restores": "test_restores",
}

if __name__ == "__main__":
    chosen = " or ".join(SCENARIOS[name] for name in sys.argv[1:])
    sys.exit(pytest.main(["-m", "long", "--verbose", "-k", chosen, str(Path(__file__).parent)]))
