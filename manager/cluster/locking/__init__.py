"""Autolock of a manager's data: ``disklock`` protects its Raft log, and ``hostidentity`` its certificate."""
