"""The commands that work on hosts over SSH: ``swarm create``, ``node add``, ``swarm upgrade`` and ``node
reboot``.
"""
