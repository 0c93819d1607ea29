"""Generates a project's missing passwords, and stops and starts its services, for commands such as ``compose up``,
``compose stop`` and ``compose down``.
"""
