"""Keeps the history of each Compose project's deployments (runs of ``compose up``, and rollbacks): records them,
decides when one is healthy, and plans the return to an earlier one.
"""
