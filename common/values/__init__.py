"""Parses and formats the values of options as users write them: durations, sizes, timestamps and IP networks. It
also has the table of simple service options, such as ``--shm-size``.
"""
