"""What users see of the swarm: its status, usage, events and notifications."""
