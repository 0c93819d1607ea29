"""Declares and parses the options of ``service create`` and ``service update``, and some options of the ``swarm``
commands, and writes them into the service and swarm specs of the API.
"""
