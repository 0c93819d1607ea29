"""Shows the progress of services, drains, image copies and long operations while a command waits for them."""
