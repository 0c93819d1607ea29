"""Code that the other packages share, such as types, errors, ids, the clock, logs and TLS. Imports nothing else of
pyswarm.
"""

import os

# gRPC reads this at its first import. Child processes are always exec'd, so gRPC need not prepare for forks; when
# it does, it logs a line at each start of a child, and forks while its threads ran have crashed.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
