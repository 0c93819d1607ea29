"""The parts of ``benchmarks/https.py``."""
