"""Decides which host of a synchronous volume is its primary, for the leader's loop and for users' operations."""
