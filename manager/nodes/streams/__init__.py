"""Nodes' byte streams, which a manager either relays to another node or serves itself."""
