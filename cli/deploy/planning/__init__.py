"""Compares the files of a project with the swarm, and finds what ``compose up`` has to change or warn about."""
