"""The endpoints of the API, one file for each kind of object."""
