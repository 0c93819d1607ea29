"""Takes over a running Docker Swarm, and returns to it. ``docs/design/takeover.md`` has the design."""
