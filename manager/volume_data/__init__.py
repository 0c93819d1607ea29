"""Keeps the data of volumes safe: moves between nodes, backups and the places that hold them, standbys (replicas
of volumes on other nodes), and recovery after the loss of a host.
"""
