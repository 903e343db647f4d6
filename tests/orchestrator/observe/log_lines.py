"""The format of a line of the cluster log."""

import re

LINE = re.compile(
    r"(?:\[Verbose\] )?[0-9a-f]{8}\.[0-9a-f]{8}::\d{4}/\d\d/\d\d-\d\d:\d\d:\d\d\.\d{3} "
    r"(DBG  |INFO |WARN |ERR  ) \[\w+\] .+"
)
