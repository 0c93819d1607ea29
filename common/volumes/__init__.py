"""The names, settings and epochs of volumes, and their content as an archive or as digests."""
