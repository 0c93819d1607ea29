"""The Control service on every manager: checks and carries out what users ask of the cluster."""
