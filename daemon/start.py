"""The entry point of ``pyswarmd``."""

import sys

from pyswarm.common.runtime.starting import allow_many_open_files, importing, share_one_arena

#: Packages whose ``__init__`` is not run on import, because the daemon uses only a few modules of each.
_LARGE_PACKAGES = (
    "aetcd",
    "pyroute2",
    "pyswarm.manager.consensus.raft",
    "pyswarm.manager.consensus.state",
    "pyswarm.manager.resources.allocator",
    "unittest",  # pyroute2 imports unittest.mock.
)


def main() -> None:
    # This check precedes the imports, as the daemon's dependencies are not installed on other systems.
    if sys.platform != "linux":
        sys.exit("pyswarmd runs only on Linux: install it on your servers with 'pyswarm swarm create USER@HOST'")
    share_one_arena()
    allow_many_open_files()
    with importing(deferred=_LARGE_PACKAGES):
        from pyswarm.daemon.main import main as run
    run()
