"""The parts of ``benchmarks/volumes.py``."""
