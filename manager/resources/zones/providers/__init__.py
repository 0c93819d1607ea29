"""Has one module for each DNS provider. Only the child process that reads and changes DNS zones imports them, so
that the manager never loads a provider's library.
"""
