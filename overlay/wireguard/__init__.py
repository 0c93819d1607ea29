"""The WireGuard tunnel of encrypted networks, its keys, and relays for hosts behind NAT."""
