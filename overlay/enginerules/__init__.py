"""Remembers the engine's iptables rules, and restores them when somebody removes them. The engine itself makes its
chains only when it starts.
"""
