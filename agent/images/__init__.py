"""Gets the images of tasks, passes the images that no registry has between hosts, and removes images that are no
longer needed.
"""
