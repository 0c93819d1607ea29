"""Allocates and tracks the resources that services hold: addresses and ports, volumes, versions of secrets and
configs, and the certificates and DNS records of domains.
"""
