"""Plans how the swarm takes a project over from Docker Compose, and writes the text of the plan that the user
confirms.
"""
