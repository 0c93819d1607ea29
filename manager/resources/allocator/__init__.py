"""Gives networks their subnets and VXLAN IDs (VNIs), services their ports, domains and virtual IPs, and tasks
their addresses.
"""

from pyswarm.manager.resources.allocator.allocator import Allocator

__all__ = ["Allocator"]
