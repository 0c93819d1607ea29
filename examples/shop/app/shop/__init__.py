"""A small shop: the web servers take orders, and the worker ships them."""

VERSION = "1.0"
