"""What a host needs for DRBD, and the addresses between which it replicates."""
