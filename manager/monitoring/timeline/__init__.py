"""The timeline, which tells afterwards what has happened in the swarm.

``narrator.py`` adds entries to the transactions that change the store, so an entry is stored if and only if its
change is, and costs no write of its own. Only the problems of the status need writes, which ``problems.py`` and
``spells.py`` decide. ``lines.py`` turns the entries into the lines that a user sees.
"""
