"""The comparison of daily commands under Docker Compose and under pyswarm."""
