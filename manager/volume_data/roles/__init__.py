"""Which host of a synchronous volume is its primary. Both its loop and users' operations decide by this."""
