"""Keeps a container from sending packets with another container's address."""
