"""Lets a deployment outlive a leader election: finds out, for each kind of change, whether a request that got no
answer was stored.
"""
