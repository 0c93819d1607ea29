"""The certificates and the status of services' domains. A certificate comes from an ACME CA, the swarm's own CA,
or a secret. See docs/design/https.md.
"""
