"""The endpoints of the API, grouped into files by subject."""
