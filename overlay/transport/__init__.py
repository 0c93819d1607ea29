"""The ways in which packets travel between hosts. It has the ``Transport`` interface and a module for each
transport. ``choice.py`` chooses the transport of a network.
"""
