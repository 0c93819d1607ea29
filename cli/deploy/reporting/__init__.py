"""Tells the user where the deployed services are reached, and which hosts that are down keep them from running."""
