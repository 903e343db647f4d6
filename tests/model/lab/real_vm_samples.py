"""Sample lab files with a real VM."""

from typing import Final

LAB: Final = """cluster = { name = "LAB" }
node = [{ name = "A" }]
lun = [{ id = 1, size = "64 MiB" }]
volume = [{ name = "Volume1", lun = 1 }]
[[vm]]
name = "DB"
volume = "Volume1"
"""
REAL: Final = LAB + 'image = "db.vhdx"\nports = [5432, 22]\nmemory = "512 MiB"\n'
