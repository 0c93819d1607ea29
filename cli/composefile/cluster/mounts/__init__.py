"""Translates a project's mounts.

- An absolute path is a path of the host on which the task runs.
- A relative path, or a path with ``~``, is a path of the client: the machine on which the command runs.
- The client's files and read-only directories are sent with the service, as secrets.
- The client's writable directories become volumes.
"""
