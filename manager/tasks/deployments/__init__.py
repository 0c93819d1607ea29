"""Keeps the history of the deployments of each Compose project and stack: records them, whichever client makes
them, decides when one is healthy, and plans the return to an earlier one. A stack counts as a project here.
"""
