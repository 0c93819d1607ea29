"""The steps of the walks, with a module for each kind. A step is a public method without parameters."""
