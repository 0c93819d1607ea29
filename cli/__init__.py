"""The ``pyswarm`` command. It speaks HTTP on the daemon's socket, and imports a subcommand's module only when that
subcommand runs.
"""
