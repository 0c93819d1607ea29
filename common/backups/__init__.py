"""The file of a swarm's backup, and the rules for which backups of volumes are kept."""
