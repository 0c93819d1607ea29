"""Authenticates the senders of requests, and decides what each caller may do."""
