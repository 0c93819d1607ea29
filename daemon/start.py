"""The entry point of ``pyswarmd``."""

import sys

from pyswarm.common.runtime.starting import allow_many_open_files, importing, share_one_arena

#: The daemon uses a few modules of each.
_LARGE_PACKAGES = ("pyroute2", "pyswarm.manager.consensus.raft")


def main() -> None:
    # Before the imports, as other systems do not get the daemon's dependencies.
    if sys.platform != "linux":
        sys.exit("pyswarmd runs only on Linux: install it on your servers with 'pyswarm swarm create USER@HOST'")
    share_one_arena()
    allow_many_open_files()
    with importing(deferred=_LARGE_PACKAGES):
        from pyswarm.daemon.main import main as run
    run()
