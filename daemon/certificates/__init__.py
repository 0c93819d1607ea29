"""This node's certificate: the first one, its renewal, and recovery after it has expired."""
