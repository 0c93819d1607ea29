"""The loops that drive several parts of the overlay."""
