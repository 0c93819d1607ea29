"""Certificates, tokens, keys and the identity of callers."""
