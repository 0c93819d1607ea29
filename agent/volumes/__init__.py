"""Manages the volumes of this host, and does this node's part of the work when the leader has a volume backed up,
restored, moved, replicated, or converted to a volume with a fixed size.
"""
