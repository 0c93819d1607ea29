"""Access control: the swarm's policy, its users and their rights, the audit trail, and the swarm's credentials for
registries.
"""
