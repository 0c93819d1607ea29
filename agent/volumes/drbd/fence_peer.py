"""The program behind DRBD's fence-peer handler. It asks this host's daemon whether a primary that has lost its
peer may continue to write.

It runs from a copy of this file, without the package, so that it starts quickly and outlasts an upgrade.
"""

import socket
import sys
import time

GRANTED, REFUSED = b"granted\n", b"refused\n"
#: This program's exit codes. DRBD resumes writes after the first. Python uses neither for a failure of its own.
GRANTED_EXIT_CODE, REFUSED_EXIT_CODE = 4, 10
_RETRY_S = 0.2


def main(socket_path: str, uid: str) -> int:
    """Asks the daemon whether the primary of the volume ``uid`` may continue without its peer, and returns the
    answer as an exit code. Retries for as long as the daemon does not answer.
    """
    while True:
        try:
            with socket.socket(socket.AF_UNIX) as daemon, daemon.makefile("rb") as lines:
                daemon.connect(socket_path)
                daemon.sendall(f"{uid}\n".encode())
                if (answer := lines.readline()) in (GRANTED, REFUSED):
                    return GRANTED_EXIT_CODE if answer == GRANTED else REFUSED_EXIT_CODE
        except OSError:
            pass
        time.sleep(_RETRY_S)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
