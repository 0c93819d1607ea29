"""A health check for web servers whose clients must not fail."""

#: Options of ``service create``. Without them a task gets connections as soon as its process runs, which on a busy
#: machine is before it listens. Each check costs the engine as much as ``docker exec``, so they are rare.
ONCE_IT_LISTENS = ("--health-cmd", "wget -q -O /dev/null http://127.0.0.1/", "--health-interval", "2s")
