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


WITHOUT_DESCRIPTORS = """
import resource
from pyswarm.common.runtime.log import configure_logging, get_logger

configure_logging("test")
resource.setrlimit(resource.RLIMIT_NOFILE, (0, 0))
get_logger("test").error("it has failed", exc_info=ValueError())
"""


def test_a_traceback_is_logged_without_free_descriptors() -> None:
    argv = [sys.executable, "-c", WITHOUT_DESCRIPTORS]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    assert '"exception": "ValueError' in done.stderr
