"""What services' labels mean, and why their tasks were stopped."""
