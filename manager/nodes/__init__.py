"""Nodes outside their sessions: queries, byte streams, their engines and logs, and which are behind NAT."""
