"""Obtains this node's certificate: issues the first certificate, renews it, and recovers after it has expired."""
