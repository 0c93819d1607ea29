"""Lets a deployment outlive an election: how to find out, for each kind of change, whether it was stored."""
