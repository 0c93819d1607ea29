"""The loop and the threads in which the parts of the overlay do their work."""
