"""What users of Docker Compose expect of all commands: completion, and an answer to each of its options."""
