"""Remembers the engine's iptables rules, and restores them when they are removed on a large scale, as by a
firewall reload. The engine itself makes its chains only when it starts, or when firewalld asks for it.
"""
