"""The memory of a command that opens ever new connections."""

import subprocess
import sys

_COUNT_UNUSED_CLIENTS = """
import gc
from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.garbage import postpone_garbage_collection, resume_garbage_collection

postpone_garbage_collection()
resume_garbage_collection()
for _ in range(5000):
    Client("unix:///nonexistent").close()
print(sum(isinstance(found, Client) for found in gc.get_objects()))
"""


def test_closed_clients_do_not_pile_up() -> None:
    assert int(subprocess.check_output([sys.executable, "-c", _COUNT_UNUSED_CLIENTS], timeout=120)) < 500
