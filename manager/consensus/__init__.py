"""The replicated store: the Raft log (``raft``), the cluster state that its entries build (``state``), and
leadership (``leading``).
"""
