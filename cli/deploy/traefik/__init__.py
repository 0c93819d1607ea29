"""Keeps the routes of a Traefik that uses its Docker provider working, or says which labels replace them."""
