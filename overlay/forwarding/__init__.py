"""Keeps each network's bridge connected to the network's containers on other hosts."""
