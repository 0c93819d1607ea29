"""The managers as a group: their membership, the autolock of their disks, and the overlay map, which is the data
in etcd from which hosts set up overlay networks.
"""
