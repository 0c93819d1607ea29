"""The commands of ``pyswarm service``, which manage services and work with their containers."""
