"""Creates, updates and removes a stack's services, networks, secrets and configs in the swarm."""
