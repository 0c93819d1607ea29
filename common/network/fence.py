"""Fencing tokens, which order the leader's writes to etcd."""

Fence = tuple[int, int]
"""(term, index) of the leader when it wrote. It never goes back, even if etcd is bootstrapped again.

etcd refuses a write with an earlier fence than the last one. Hosts report up to which fence they have applied
everything.
"""
