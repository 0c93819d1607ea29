"""Walks that cross the features of a service's versions on the simulated swarm.

``fields.py`` has the table from which releases are drawn, ``clients.py`` deploys them, ``picture.py`` says what
runs and what clients reach, ``rules.py`` judges that, and ``walk.py`` has the steps.
"""
