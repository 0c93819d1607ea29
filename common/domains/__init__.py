"""The domains of services: their labels, their options, and what a change does to their protection."""
