"""Keeps the projects on an isolated network from reaching each other."""
