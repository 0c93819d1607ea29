"""Carries out what users ask for, on the leader. One file for each kind of object."""
