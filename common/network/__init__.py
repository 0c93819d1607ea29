"""What managers and hosts share about the network between hosts: addresses, WireGuard, fencing tokens."""
