"""One module for each DNS provider. Only the child process imports them."""
