"""Keeps the routes of a Traefik with the Docker provider working, or says what replaces them."""
