"""The ``pyswarm`` command. It speaks HTTP with a daemon, over a Unix socket, TCP or SSH, and imports a
subcommand's module only when that module is needed.
"""
