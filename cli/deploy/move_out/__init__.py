"""What ``compose down`` does so that Docker Compose can take a project back."""
