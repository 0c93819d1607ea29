"""The steps of ``compose up`` for a project's data: choosing its hosts, keeping services from starting without it,
and sending the project's directories to volumes.
"""
