"""Rules about services that several components share: labels, ports, schedules, readiness, stop reasons, which
services stay on one host, and which volumes a prune or the removal of a project may take.
"""
