"""The calls of the Control service about volumes, recorded host paths, and their backups."""
