"""Turns services into running tasks: creates the tasks, places them, sends them to nodes, and supplies their
images.
"""
