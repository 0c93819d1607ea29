"""Holds the desired state that etcd has delivered, and answers questions about that state."""
