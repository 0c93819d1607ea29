"""Lets a deployment outlive a leader election: finds out whether a change whose request got no answer was stored.
``checks.py`` lists the kinds of changes for which that is done.
"""
