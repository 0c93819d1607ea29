"""Finds a project of Docker Compose on the hosts, and compares it with the files. Changes nothing."""
