"""The commands of ``pyswarm compose`` that stop, start, wait for and remove deployed services, and ``compose
pull``.
"""
