"""The port that the containers' DNS resolver takes on each host."""

#: The port of the resolver's sockets, to which the guard redirects the queries. A socket on port 53 would keep
#: every name server on the host from binding that port on all addresses. IANA assigns this port to no service, and
#: no unprivileged user can take it while the daemon is stopped. Backups use the port too, at loopback addresses.
RESOLVER_SOCKET_PORT = 253
