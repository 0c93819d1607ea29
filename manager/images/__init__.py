"""Distributes images that are in no registry to the nodes that need them."""

from pyswarm.manager.images.copies import ImageCopies
from pyswarm.manager.images.layer_cache import LayerCache, LayerCacheLimits
from pyswarm.manager.images.needs import ImageNeeds
from pyswarm.manager.images.servicer import ImagesServicer
from pyswarm.manager.images.supply import ImageSupply

__all__ = ["ImageCopies", "ImageNeeds", "ImageSupply", "ImagesServicer", "LayerCache", "LayerCacheLimits"]
