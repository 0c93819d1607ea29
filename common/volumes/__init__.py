"""The names and settings of volumes, the label that counts a volume's failovers and recoveries, and a volume's
content as a tar archive or as digests of its files.
"""
