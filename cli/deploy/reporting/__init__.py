"""Tells the user where the deployed services are reached, and which lost hosts they wait for."""
