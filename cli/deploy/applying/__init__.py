"""Makes the changes that surround a plan: generates missing passwords, and stops and starts services."""
