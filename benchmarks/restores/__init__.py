"""The tools for a restore, on a week of archive in a distant bucket.

week.py     generates the backups and the archive
bucket.py   stores them, and serves them as S3 does
"""
