"""Keeps the routing tables of routed networks, and probes which hosts can be reached only through VXLAN."""
