"""Keeps the data of volumes: moves, backups and their stores, standbys, and recovery."""
