"""Implements ``swarm rebalance``, which evens out the number of tasks on the nodes by replacing tasks on idler
nodes. This package plans and starts the moves, and the orchestrator finishes them.
"""
