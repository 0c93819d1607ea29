"""Translates a project's mounts. An absolute path is the host's. Of the client's own paths, files and read-only
directories travel with the service as secrets, and writable directories become volumes."""
