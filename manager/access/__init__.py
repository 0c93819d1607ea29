"""Access control: the swarm's policy (which options, such as bind mounts, services may use), its users and their
rights, the audit trail, and the swarm's credentials for image registries.
"""
