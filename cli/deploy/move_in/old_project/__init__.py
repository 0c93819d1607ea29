"""Stops the containers of Docker Compose and replaces their bridges, and restores both if the move fails."""
