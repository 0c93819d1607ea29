"""Joins this host to cluster networks and configures its HTTPS proxy, both through the overlay."""
