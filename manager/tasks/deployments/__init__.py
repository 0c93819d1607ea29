"""The history of Compose projects: what is recorded, when it counts as healthy, and how to return to it."""
