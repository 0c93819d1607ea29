"""Docker's conventions: names of images, labels, templates, log frames, secrets and configs."""
