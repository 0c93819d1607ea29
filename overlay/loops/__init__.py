"""The lifecycle, the loop and the threads that the parts of the overlay share."""
