"""Notifies people of the problems that ``pyswarm status`` lists, and calls the heartbeat URL of an outside
monitor.
"""
