"""Rules about services that several components share: labels, ports, schedules, readiness, stop reasons, and which
services stay on one host.
"""
