"""Translates a Compose project, which is written for one host, into a stack."""
