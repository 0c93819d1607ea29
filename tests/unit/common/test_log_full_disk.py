"""The daemons' own logs."""

import subprocess
import sys

PROGRAM = """
from pyswarm.common.runtime.log import configure_logging, get_logger
configure_logging("daemon")
get_logger("test").error("nobody reads this")
print("continued")
"""


def test_a_log_on_a_full_disk_does_not_fail_the_code_that_logs() -> None:
    with open("/dev/full", "w") as full:
        done = subprocess.run(
            [sys.executable, "-c", PROGRAM], stdout=subprocess.PIPE, stderr=full, timeout=60, check=False
        )
    assert done.stdout == b"continued\n"
