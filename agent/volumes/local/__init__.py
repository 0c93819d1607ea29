"""Manages the volumes of this host: ordinary Docker volumes, and volumes with a fixed size, each of which is a
file system in a file.
"""
