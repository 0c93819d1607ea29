"""Autolock of a manager's data: ``disklock`` protects its Raft log, and ``hostidentity`` its certificate.
``daily_backups`` protects the host's daily backups, also without autolock.
"""
