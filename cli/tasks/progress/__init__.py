"""Shows progress while a command waits: for a service's tasks, a node's drain, the copy of an image to nodes, or
long work on volumes such as a backup.
"""
