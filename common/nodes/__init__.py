"""What nodes report of their hosts, and what the gateway asks of its node."""
