"""The overlay map: the data in etcd from which hosts set up overlay networks, such as which host has each
container address. The leader keeps etcd running, and writes the map.
"""
