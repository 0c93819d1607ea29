"""Compose projects: from the files to the model that ``docker compose config --format json`` prints."""
