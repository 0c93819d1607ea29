"""Sends the problems of the status to people, and calls the heartbeat URL."""
