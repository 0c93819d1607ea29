"""Reads and writes the places that hold backups (an S3 bucket or a node's disk), and serves them to the backup
program restic in its REST protocol. Agents and managers both use this package.
"""
