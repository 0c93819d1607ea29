"""This node's side of backup stores, the places where backups are kept (an S3 bucket or a node's disk). It gives
the node's restic access to the repositories there, and offers the node's own disk as such a place.
"""

from pyswarm.agent.volumes.stores.repositories import Repositories

__all__ = ["Repositories"]
