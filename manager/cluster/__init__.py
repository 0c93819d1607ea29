"""The managers as a group: their membership, autolock, and the overlay map in their etcd."""
