"""A small process that keeps the containers' API socket open across restarts of the daemon: ``python
socketkeeper.py HELD CONTROL PATH``.

HELD and CONTROL are descriptors of listening sockets, and CONTROL is at PATH. A client of CONTROL receives HELD.
The process ends when PATH is gone, because nobody can connect any more. It imports little, and only from the
standard library, to need little memory.
"""

import os
import socket
import sys

#: How often it checks that ``path`` still exists.
CHECK_INTERVAL_S = 60.0


def main(held: int, control: int, path: str) -> None:
    """Sends the descriptor ``held`` to each client of the listening socket ``control``. Returns once ``path``, the
    control socket's file, is gone.
    """
    listener = socket.socket(fileno=control)
    listener.settimeout(CHECK_INTERVAL_S)
    while True:
        try:
            caller, _ = listener.accept()
        except TimeoutError:
            if not os.path.exists(path):
                return
            continue
        with caller:
            try:
                socket.send_fds(caller, [b"\0"], [held])
            except OSError:
                continue


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3])
