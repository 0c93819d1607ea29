"""Shows whether a long-lived object keeps something for each task, image or stack that it has seen."""

from collections.abc import Collection


def most_held(owner: object) -> int:
    """Returns the size of the largest collection among an object's attributes."""
    return max(len(each) for each in vars(owner).values() if isinstance(each, Collection))
