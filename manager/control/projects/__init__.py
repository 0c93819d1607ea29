"""The calls about whole Compose projects: their locks, their history and rollbacks."""
