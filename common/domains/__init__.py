"""The domain names under which the swarm's HTTPS proxy serves services: their labels, their options, and whether a
change removes a login or a limit to certain client networks.
"""
