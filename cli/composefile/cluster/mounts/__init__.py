"""Translates a project's mounts. For the source of a bind mount, these are the main rules:

- A relative path, or a path with ``~``, is a path of the client: the machine on which the command runs. After a
  move-in from Docker Compose, the paths that the project keeps on its server are paths of that host instead.
- An absolute path is a path of the host on which the task runs, unless another mount names the same path as a path
  of the client.
- The client's writable directories become volumes, and so do the mounted directories within them.
- So do the client's writable files that are data (``data_files.py``).
- The client's other files and its other directories are sent with the service, as secrets.
"""
