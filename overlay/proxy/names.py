"""Defines the file names, socket paths and environment variables that haproxy's configuration shares with the code
that runs haproxy. Pure.

Paths are relative to the proxy's directory, which is haproxy's working directory.
"""

CONFIG_FILE = "haproxy.cfg"
#: The only part of the proxy's directory that haproxy can write to.
SOCKETS_DIR = "sockets"
ADMIN_SOCKET = f"{SOCKETS_DIR}/admin"
MASTER_SOCKET = f"{SOCKETS_DIR}/master"

#: Environment variables that list the descriptors of the listening sockets, such as ``fd@3,fd@4``.
HTTP_VARIABLE, HTTPS_VARIABLE = "PYSWARM_HTTP", "PYSWARM_HTTPS"
#: The addresses for ``bind``.
HTTP_BIND, HTTPS_BIND = f'"${HTTP_VARIABLE}"', f'"${HTTPS_VARIABLE}"'
