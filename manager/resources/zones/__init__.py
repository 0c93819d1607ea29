"""Keeps the DNS records of domains at the providers of their zones."""
