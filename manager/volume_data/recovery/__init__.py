"""What brings a lost swarm back: its own backup and its images in S3 stores, and where lost volumes go."""
