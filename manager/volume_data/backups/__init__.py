"""Backups of volumes: the operations that make, read and delete them, their schedule and their retention."""
